-- The library cjson of scripts: `encode`, `decode` and `null`, with the settings that Redis gives them.

local null = newproxy()
local DEPTH_MAX = 1000
local ESCAPES = {['"'] = '"', ["\\"] = "\\", ["/"] = "/", b = "\b", f = "\f", n = "\n", r = "\r", t = "\t"}
local LITERALS = {["true"] = true, ["false"] = false, null = null}

-- Encoding

local escaped = {["\127"] = "\\u007f"}
for code = 0, 31 do escaped[string.char(code)] = ("\\u%04x"):format(code) end
for letter, character in pairs(ESCAPES) do escaped[character] = "\\" .. letter end

local function refuse(value, reason) error("Cannot serialise " .. type(value) .. ": " .. reason, 0) end

-- It is 0 for a table that becomes an object, as an empty one does.
local function array_length(value)
  local highest, count = 0, 0
  for key in pairs(value) do
    if type(key) ~= "number" or key < 1 or key % 1 ~= 0 then return 0 end
    highest, count = math.max(highest, key), count + 1
  end
  if highest > 10 and highest > 2 * count then refuse(value, "excessively sparse array") end
  return highest
end

local function encode(value, depth)
  if value == nil or value == null then return "null" end
  if type(value) == "boolean" then return tostring(value) end
  if type(value) == "string" then return '"' .. value:gsub('[%c"\\/]', escaped) .. '"' end
  if type(value) == "number" then
    if value ~= value or math.abs(value) == math.huge then refuse(value, "must not be NaN or Inf") end
    return ("%.14g"):format(value)
  end
  if type(value) ~= "table" then refuse(value, "type not supported") end
  if depth > DEPTH_MAX then refuse(value, "excessive nesting") end
  local parts, length = {}, array_length(value)
  for index = 1, length do parts[index] = encode(rawget(value, index), depth + 1) end
  if length > 0 then return "[" .. table.concat(parts, ",") .. "]" end
  for key, item in pairs(value) do
    if type(key) ~= "string" and type(key) ~= "number" then refuse(key, "table key must be a number or string") end
    parts[#parts + 1] = encode(tostring(key)) .. ":" .. encode(item, depth + 1)
  end
  return "{" .. table.concat(parts, ",") .. "}"
end

-- Decoding. Each function gets the position of its first character, and also returns the one after its last.

local function expected(what, at) error("Expected " .. what .. " at character " .. at .. " of the JSON", 0) end

local function after_spaces(text, at) return text:match("^[ \t\r\n]*()", at) end

local function utf8(code)
  if code < 0x80 then return string.char(code) end
  local rest, lead, room = "", 0x80, 0x40
  while code >= room do
    rest = string.char(0x80 + code % 0x40) .. rest
    code, room = math.floor(code / 0x40), room / 2
    lead = lead + 2 * room
  end
  return string.char(lead + code) .. rest
end

local function decode_escape(text, at)
  local simple = ESCAPES[text:sub(at + 1, at + 1)]
  if simple then return simple, at + 2 end
  local code = tonumber(text:match("^\\u(%x%x%x%x)", at) or expected("an escape sequence", at), 16)
  if code < 0xD800 or code > 0xDFFF then return utf8(code), at + 6 end
  local low = code < 0xDC00 and text:match("^\\u([dD][c-fC-F]%x%x)", at + 6) or expected("a surrogate pair", at)
  return utf8(0x10000 + (code - 0xD800) * 0x400 + tonumber(low, 16) - 0xDC00), at + 12
end

local function decode_string(text, at)
  if text:sub(at, at) ~= '"' then expected("a string", at) end
  local parts = {}
  at = at + 1
  while true do
    local special = text:find('["\\]', at) or expected("the end of a string", #text + 1)
    parts[#parts + 1] = text:sub(at, special - 1)
    if text:sub(special, special) == '"' then return table.concat(parts), special + 1 end
    parts[#parts + 1], at = decode_escape(text, special)
  end
end

local decode

local function decode_table(text, at, depth, closing)
  if depth > DEPTH_MAX then expected("fewer nested structures", at) end
  local items, count = {}, 0
  at = after_spaces(text, at + 1)
  if text:sub(at, at) == closing then return items, at + 1 end
  while true do
    count = count + 1
    local key = count
    if closing == "}" then
      key, at = decode_string(text, after_spaces(text, at))
      at = text:match("^[ \t\r\n]*:()", at) or expected("a colon", at)
    end
    items[key], at = decode(text, at, depth + 1)
    at = after_spaces(text, at)
    if text:sub(at, at) == closing then return items, at + 1 end
    at = text:match("^,()", at) or expected("a comma or " .. closing, at)
  end
end

function decode(text, at, depth)
  at = after_spaces(text, at)
  local first = text:sub(at, at)
  if first == '"' then return decode_string(text, at) end
  if first == "[" or first == "{" then return decode_table(text, at, depth, first == "[" and "]" or "}") end
  local word = text:match("^[%w.+-]*", at)
  if LITERALS[word] ~= nil then return LITERALS[word], at + #word end
  return tonumber(word) or expected("a value", at), at + #word
end

local function decode_whole(text)
  if type(text) ~= "string" and type(text) ~= "number" then error("cjson.decode needs a string", 0) end
  text = tostring(text)
  local value, at = decode(text, 1, 1)
  if after_spaces(text, at) <= #text then expected("the end", at) end
  return value
end

return {encode = function(value) return encode(value, 1) end, decode = decode_whole, null = null}
