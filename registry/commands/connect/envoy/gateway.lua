-- Routing keys and cookies at a gateway. A route's metadata has the fields of its --route.
local COOKIE = "registry-key"

local function cookie(headers, name)
  for pair in (headers:get("cookie") or ""):gmatch("[^;]+") do
    local its_name, value = pair:match("^%s*([^=%s]+)=(%S+)")
    if its_name == name then return value end
  end
end

-- Changing this would move every session. The products are exact in a double.
local function hash(text)
  local number = 0
  for i = 1, #text do number = (number + text:byte(i)) * 2061803 % 2147483647 end
  return number
end

local function is_under(path, parent)
  return (path .. "/"):sub(1, #parent + 1) == parent .. "/"
end

-- Returns a Set-Cookie with the path that clients see, or nil if it needs no other path.
local function with_public_path(line, public, private)
  local first, last = line:lower():match(".*;%s*path%s*=%s*()/[^;%s]*()")
  if not first then return end
  local path = line:sub(first, last - 1)
  local folder = path:gsub("/$", "")
  if is_under(public, folder) or not (is_under(folder, private) or is_under(private, folder)) then return end
  path = public .. path:sub(#private + 1)
  return line:sub(1, first - 1) .. (path == "" and "/" or path) .. line:sub(last)
end

function envoy_on_request(call)
  local source = call:metadata():get("key") or ""
  if source == "" then return end
  local headers, found = call:headers(), call:streamInfo():dynamicMetadata()
  local key = source ~= "address" and cookie(headers, source:match(":(.+)") or COOKIE)
  if not key and source == "cookie" then
    key = headers:get("x-request-id")
    local secure = headers:get("x-forwarded-proto") == "https" and "; Secure" or ""
    found:set("gateway", "cookie", COOKIE .. "=" .. key .. "; Path=/; HttpOnly; SameSite=Lax" .. secure)
  end
  key = key or call:streamInfo():downstreamRemoteAddress():match("(.*):")
  -- Reports have only the hash, as a cookie may be a secret.
  local number = hash(call:metadata():get("service") .. " " .. key)
  found:set("gateway", "key", tostring(number))
  found:set("gateway", "split", tostring(number % 100000))
end

-- The original cookie stays, as it may be meant for another route.
function envoy_on_response(call)
  local headers, public, private = call:headers(), call:metadata():get("path"), call:metadata():get("new_path")
  if public == private then return end
  for i = 0, headers:getNumValues("set-cookie") - 1 do
    local copy = with_public_path(headers:getAtIndex("set-cookie", i), public, private)
    if copy then headers:add("set-cookie", copy) end
  end
end
