//! Lua scripts that update a task's record in Redis atomically.
//!
//! Unless stated otherwise, their KEYS are those of `records::keys`: the record, its stdout, its stderr, and a marker
//! that the task must not run again.

/// The beginning of all scripts. The marker outlives the record: `RabbitMQ` may redeliver a message whose
/// acknowledgement was lost. A task with neither record nor marker was lost by Redis, and runs.
pub(crate) const PRELUDE: &str = r"
local t = redis.call('TIME')
local now = t[1] * 1000 + math.floor(t[2] / 1000)
local MARK_MS = 86400000
local function mark() redis.call('SET', KEYS[4], '1', 'PX', MARK_MS) end
local function delete() redis.call('DEL', KEYS[1], KEYS[2], KEYS[3]) mark() end
local function expire(ms)
  for i = 1, 3 do redis.call('PEXPIRE', KEYS[i], ms) end
  if tonumber(ms) < MARK_MS then mark() end
end
";

/// Claims a task for a worker that has its message. ARGV: owner, lease, spec, most attempts, how long the result is kept.
pub(crate) const CLAIM: &str = r#"
if redis.call('EXISTS', KEYS[4]) == 1 then return {'over', 0} end
local r = redis.call('HMGET', KEYS[1], 'state', 'until', 'owner', 'attempt', 'forgotten', 'not_before')
local state, attempt = r[1], tonumber(r[4] or 0)
if state == 'running' and tonumber(r[2]) > now then
  if r[3] == ARGV[1] then return {'yours', attempt} end
  return {'busy', tonumber(r[2]) - now}
end
if r[5] then delete() return {'over', 0} end
if state and state ~= 'running' and state ~= 'waiting' then
  -- One that was cancelled while it waited is remembered for as long as its message.
  if redis.call('PTTL', KEYS[1]) < 0 then expire(ARGV[5]) end
  return {'over', 0}
end
if tonumber(r[6] or 0) > now then return {'busy', tonumber(r[6]) - now} end
attempt = attempt + 1
if attempt > tonumber(ARGV[4]) then
  redis.call('HSET', KEYS[1], 'state', 'failed', 'outcome', '{"how":"lost"}')
  expire(ARGV[5])
  return {'lost', 0}
end
redis.call('DEL', KEYS[2], KEYS[3])
redis.call('HSET', KEYS[1], 'state', 'running', 'owner', ARGV[1], 'until', now + ARGV[2], 'attempt', attempt, 'spec', ARGV[3])
return {'yours', attempt}"#;

/// KEYS: records. ARGV: owner, lease. Returns for each: 0: continue; 1 and a reason: stop it; 2: Redis has no record of the run.
pub(crate) const RENEW: &str = r"
local said = {}
for i, key in ipairs(KEYS) do
  local r = redis.call('HMGET', key, 'state', 'until', 'owner', 'stop')
  if r[1] == 'running' and r[3] == ARGV[1] then
    redis.call('HSET', key, 'until', now + ARGV[2])
    said[i] = {r[4] and 1 or 0, r[4] or ''}
  elseif r[4] then
    said[i] = {1, r[4]}
  elseif not r[1] or r[1] == 'waiting' or (r[1] == 'running' and tonumber(r[2]) <= now) then
    said[i] = {2, ''}
  else
    said[i] = {1, 'another worker has it'}
  end
end
return said";

/// Restores the record of a running task that Redis has lost. ARGV: owner, lease, spec, attempt. Returns 0 if it must stop.
pub(crate) const RESUME: &str = r"
if redis.call('EXISTS', KEYS[4]) == 1 then return 0 end
local r = redis.call('HMGET', KEYS[1], 'state', 'until')
if r[1] and r[1] ~= 'waiting' and (r[1] ~= 'running' or tonumber(r[2]) > now) then return 0 end
redis.call('HSET', KEYS[1], 'state', 'running', 'owner', ARGV[1], 'until', now + ARGV[2], 'attempt', ARGV[4], 'spec', ARGV[3])
return 1";

/// ARGV: owner, state, outcome, stdout, stderr, bytes of stdout, of stderr, how long it is kept, spec. Returns 0 if
/// another worker runs the task; then the message belongs to that worker.
pub(crate) const FINISH: &str = r"
if redis.call('EXISTS', KEYS[4]) == 1 then return 1 end
local r = redis.call('HMGET', KEYS[1], 'state', 'until', 'owner', 'forgotten')
if r[1] == 'running' and r[3] ~= ARGV[1] and tonumber(r[2]) > now then return 0 end
if r[1] and r[1] ~= 'running' and r[1] ~= 'waiting' then return 1 end
if r[4] then delete() return 1 end
redis.call('HSET', KEYS[1], 'state', ARGV[2], 'outcome', ARGV[3], 'stdout', ARGV[4], 'stderr', ARGV[5],
  'stdout_bytes', ARGV[6], 'stderr_bytes', ARGV[7], 'spec', ARGV[9])
expire(ARGV[8])
return 1";

/// ARGV: owner. Returns a task that the worker has not started; the attempt does not count.
pub(crate) const RELEASE: &str = r"
if redis.call('HGET', KEYS[1], 'owner') ~= ARGV[1] then return 0 end
redis.call('HINCRBY', KEYS[1], 'attempt', -1)
return redis.call('HSET', KEYS[1], 'state', 'waiting', 'owner', '')";

/// ARGV: owner, attempt, pause. Lets a failed task wait for its next attempt. Returns 0 if it must not run again.
pub(crate) const RETRY: &str = r"
local r = redis.call('HMGET', KEYS[1], 'state', 'owner', 'attempt', 'stop')
if r[4] or r[3] ~= ARGV[2] then return 0 end
if r[1] == 'waiting' then return 1 end
if r[1] ~= 'running' or r[2] ~= ARGV[1] then return 0 end
redis.call('HSET', KEYS[1], 'state', 'waiting', 'owner', '', 'not_before', now + ARGV[3])
return 1";

/// ARGV: reason, whether to delete the record, too. While a message waits, the record is kept: it prevents the task from
/// running.
pub(crate) const CANCEL: &str = r"
local r = redis.call('HMGET', KEYS[1], 'state', 'forgotten')
if not r[1] or r[2] then return 0 end
if ARGV[2] == '1' then
  if r[1] == 'waiting' or r[1] == 'running' or redis.call('PTTL', KEYS[1]) < 0 then
    redis.call('HSET', KEYS[1], 'forgotten', '1', 'stop', ARGV[1])
  else
    delete()
  end
elseif r[1] == 'waiting' then
  redis.call('HSET', KEYS[1], 'state', 'cancelled', 'stop', ARGV[1])
elseif r[1] == 'running' then
  redis.call('HSET', KEYS[1], 'stop', ARGV[1])
end
return 1";

/// For a message that the broker may or may not have. ARGV: how long it may take to arrive, in ms.
pub(crate) const WITHDRAW: &str = r"
redis.call('DEL', KEYS[1])
return redis.call('SET', KEYS[4], '1', 'PX', ARGV[1])";

/// KEYS: the record, the stream. ARGV: owner, attempt, offset, data, most bytes. A repeated chunk may have grown; only its new
/// part is added. Late output of an earlier attempt is discarded.
pub(crate) const APPEND: &str = r"
local r = redis.call('HMGET', KEYS[1], 'state', 'owner', 'attempt')
if r[1] and (r[1] ~= 'running' or r[2] ~= ARGV[1] or r[3] ~= ARGV[2]) then return 0 end
local length, offset = redis.call('STRLEN', KEYS[2]), tonumber(ARGV[3])
if length < offset then return 0 end
local new = string.sub(ARGV[4], length - offset + 1)
if length + #new > tonumber(ARGV[5]) then return 0 end
redis.call('APPEND', KEYS[2], new)
return 1";
