-- Gives ARGV[1] to both unpackers. Returns 1 unless a result is wrong. The fuzzer runs this too.

local input = ARGV[1]

local is_valid, offset, value = pcall(cmsgpack.unpack_one, input)
if is_valid then
  assert(offset == -1 or (offset > 0 and offset < #input))
  local packed = cmsgpack.pack(value)
  -- A map may change its order, and a deep table is cut.
  assert(type(value) == "table" or cmsgpack.pack(cmsgpack.unpack(packed)) == packed)
else
  assert(offset:find("in input") or offset:find("table index"), offset)
end

-- A format ends at the first zero byte, and its data follows.
local data = input:sub((input:find("\0", 1, true) or 0) + 1)
local results = { pcall(struct.unpack, input, data) }
if results[1] then
  local length = results[#results] - 1
  assert(length <= #data)
  local is_fixed, size = pcall(struct.size, input)
  if is_fixed then
    assert(size == length and #struct.pack(input, unpack(results, 2)) == length)
  end
end
return 1
