//! Lua scripts that Redis runs atomically, using its own clock. The `redis` crate reloads them
//! after a server restart.

use std::sync::LazyLock;

use ::redis::Script;

pub(super) struct Scripts {
    pub(super) heartbeat: Script,
    pub(super) register: Script,
    pub(super) unregister: Script,
    pub(super) sessions: Script,
    pub(super) charge: Script,
    pub(super) put_page: Script,
}

pub(super) static SCRIPTS: LazyLock<Scripts> = LazyLock::new(|| {
    let with = |parts: &[&str]| Script::new(&parts.concat());
    Scripts {
        heartbeat: with(&[NOW_MS, HEARTBEAT]),
        register: with(&[NOW_MS, NOTE_SEEN, REGISTER]),
        unregister: with(&[NOW_MS, NOTE_SEEN, UNREGISTER]),
        sessions: with(&[NOW_MS, SESSIONS]),
        charge: with(&[CHARGE]),
        put_page: with(&[PUT_PAGE]),
    }
});

const NOW_MS: &str = "
local time = redis.call('TIME')
local now = time[1] * 1000 + math.floor(time[2] / 1000)
";

const NOTE_SEEN: &str = "
local function note_seen(how, key, device, ttl, most)
  redis.call('ZADD', key, how, 'GT', now, device)
  redis.call('ZREMRANGEBYRANK', key, 0, -1 - most)
  redis.call('PEXPIRE', key, ttl)
end
";

/// Key: the live runs. Arguments: the run, its TTL.
const HEARTBEAT: &str = "
redis.call('ZADD', KEYS[1], now + ARGV[2], ARGV[1])
redis.call('ZREMRANGEBYSCORE', KEYS[1], '-inf', now)
redis.call('PEXPIRE', KEYS[1], ARGV[2])
return redis.call('ZRANGE', KEYS[1], 0, -1)
";

/// Keys: a user's sessions, the user's devices. Arguments: session, device, TTL and maximum number
/// of sessions, TTL and maximum number of devices. To enforce the session limit, these follow:
/// device type, its limit, the limit for all types, the live runs.
const REGISTER: &str = r"
redis.call('ZREMRANGEBYSCORE', KEYS[1], '-inf', now)
if ARGV[7] then
  local living, others, same_kind = {}, 0, 0
  for i = 10, #ARGV do living[ARGV[i]] = true end
  for _, other in ipairs(redis.call('ZRANGE', KEYS[1], 0, -1)) do
    local run, kind = string.match(other, '^([^\n]*)\n([^\n]*)\n')
    if other ~= ARGV[1] and living[run] then
      others = others + 1
      if kind == ARGV[7] then same_kind = same_kind + 1 end
    end
  end
  if same_kind >= tonumber(ARGV[8]) or others >= tonumber(ARGV[9]) then return 0 end
end
redis.call('ZADD', KEYS[1], now + ARGV[3], ARGV[1])
redis.call('ZREMRANGEBYRANK', KEYS[1], 0, -1 - ARGV[4])
redis.call('PEXPIRE', KEYS[1], ARGV[3])
note_seen('CH', KEYS[2], ARGV[2], ARGV[5], ARGV[6])
return 1
";

/// Keys: as for `REGISTER`. Arguments: session, device, TTL and maximum number of devices. A device
/// that has been removed is not added again.
const UNREGISTER: &str = "
redis.call('ZREM', KEYS[1], ARGV[1])
note_seen('XX', KEYS[2], ARGV[2], ARGV[3], ARGV[4])
";

/// Key: a user's sessions.
const SESSIONS: &str = "return redis.call('ZRANGEBYSCORE', KEYS[1], '(' .. now, '+inf')";

/// Key: a bucket, which stores the time at which it is full again. Arguments: cost, burst and
/// longest wait. All times are in microseconds.
const CHARGE: &str = "
local time = redis.call('TIME')
local now = time[1] * 1000000 + time[2]
local room = now + ARGV[2]
local paid = math.max(tonumber(redis.call('GET', KEYS[1]) or 0), now) + ARGV[1]
paid = math.min(paid, room + ARGV[3])
redis.call('SET', KEYS[1], string.format('%.0f', paid), 'PX', math.ceil((paid - now) / 1000) + 1)
return math.max(paid - room, 0)
";

/// Key: the pages of a conversation. Arguments: page name, page, maximum number of pages, TTL.
const PUT_PAGE: &str = "
if redis.call('HLEN', KEYS[1]) >= tonumber(ARGV[3]) and redis.call('HEXISTS', KEYS[1], ARGV[1]) == 0 then
  redis.call('DEL', KEYS[1])
end
redis.call('HSET', KEYS[1], ARGV[1], ARGV[2])
if redis.call('PTTL', KEYS[1]) < 0 then redis.call('PEXPIRE', KEYS[1], ARGV[4]) end
";
