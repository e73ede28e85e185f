"""Walrus: models with indexes, full-text search, a bit field, a lock and a consumer group."""

import walrus

import harness

database = walrus.Database.from_url(harness.url())


class Book(walrus.Model):
    __database__ = database
    title = walrus.TextField(primary_key=True)
    shelf = walrus.TextField(index=True)
    year = walrus.IntegerField(index=True)


def check():
    for year in range(2000, 2010):
        Book.create(title=f"volume {year}", shelf="odd" if year % 2 else "even", year=year)
    assert {book.year for book in Book.query((Book.shelf == "odd") & (Book.year > 2005))} == {2007, 2009}
    index = database.Index("notes")
    index.add("first", "geese fly south")
    index.add("second", "geese swim")
    assert [note["content"] for note in index.search("geese AND south")] == ["geese fly south"]
    assert database.bit_field("flags").set("u8", 0, 255).incrby("u4", 0, 2).execute() == [0, 1]
    with database.lock("report"):
        assert not database.lock("report").acquire(block=False)
    entry = database.Stream("loans").add({"title": "volume 2000"})
    group = database.consumer_group("clerks", ["loans"])
    group.create()
    assert group.loans.read() == [(entry, {b"title": b"volume 2000"})]
    assert group.loans.ack(entry) == 1
