"""Django Channels: both Redis channel layers send to a group across nodes."""

import asyncio

from channels_redis.core import RedisChannelLayer
from channels_redis.pubsub import RedisPubSubChannelLayer

import harness


async def exchange(layer):
    sender, *receivers = (layer(hosts=[harness.url(node)]) for node in range(3))
    channels = [await receiver.new_channel() for receiver in receivers]
    for receiver, channel in zip(receivers, channels, strict=True):
        await receiver.group_add("room", channel)
    # The pub/sub layer does not wait for the confirmation of a subscription.
    await asyncio.sleep(1)
    for number in range(20):
        message = {"type": "chat", "number": number}
        await sender.group_send("room", message)
        for receiver, channel in zip(receivers, channels, strict=True):
            assert await asyncio.wait_for(receiver.receive(channel), harness.WITHIN_S) == message


def check():
    for layer in (RedisChannelLayer, RedisPubSubChannelLayer):
        asyncio.run(exchange(layer))
