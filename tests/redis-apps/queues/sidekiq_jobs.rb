# frozen_string_literal: true

# The scenarios of Sidekiq: `sidekiq_jobs.rb SCENARIO URL COUNT`. The worker process loads this file too.

require 'securerandom'
require 'sidekiq'
require 'sidekiq/api'
require 'sidekiq/scheduled'

WAIT_SECONDS_MAX = 900
LARGE_BYTES = 1 << 20
SMALL_BYTES = 1000
BATCH = 1000
# Each moves one job at a time, and waits for two syncs. Many share them, as the processes of a large site do.
POLLERS = 50

ENV['REDIS_URL'] = ARGV[1] if $PROGRAM_NAME == __FILE__
Redis.silence_deprecations = true
Sidekiq.logger.level = Logger::ERROR
Sidekiq.options[:poll_interval_average] = 1
# A lost connection is not hidden by a retry.
Sidekiq.redis = { size: POLLERS, network_timeout: WAIT_SECONDS_MAX, reconnect_attempts: 0 }

# Fails at its first attempt, and reports its payload at the second.
class EchoAtSecondAttempt
  include Sidekiq::Worker
  sidekiq_retry_in { 1 }

  def perform(payload)
    raise 'first attempt' if Sidekiq.redis { |redis| redis.incr("attempts:#{jid}") } == 1

    Sidekiq.redis { |redis| redis.rpush('results', payload) }
  end
end

def check(claim, is_true)
  abort "failed: #{claim}" unless is_true
end

def with_worker
  worker = spawn('sidekiq', '--concurrency', '1', '--require', File.expand_path(__FILE__))
  yield
ensure
  Process.kill('KILL', worker)
  Process.wait(worker)
end

def large(count)
  payloads = Array.new(count) { SecureRandom.hex(LARGE_BYTES / 2) }
  payloads.each { |payload| EchoAtSecondAttempt.perform_in(2, payload) }
  results = with_worker do
    Array.new(count) { Sidekiq.redis { |redis| redis.blpop('results', timeout: WAIT_SECONDS_MAX) } }
  end
  check 'each job ran again with its payload', results.compact.map(&:last).sort == payloads.sort
end

# Returns the ids of the jobs.
def schedule(count)
  (1..count).each_slice(BATCH).flat_map do |numbers|
    arguments = numbers.map { ['x' * SMALL_BYTES] }
    Sidekiq::Client.push_bulk('class' => EchoAtSecondAttempt, 'args' => arguments, 'at' => Time.now.to_f)
  end
end

def queued_jobs(count)
  (0..count).step(BATCH).flat_map do |first|
    Sidekiq.redis { |redis| redis.lrange('queue:default', first, first + BATCH - 1) }.map { Sidekiq.load_json(_1) }
  end
end

def due(count)
  ids = schedule(count)
  Array.new(POLLERS) { Thread.new { Sidekiq::Scheduled::Enq.new.enqueue_jobs } }.each(&:join)
  check 'no job is scheduled', Sidekiq::ScheduledSet.new.size.zero?
  check 'each job is in the queue once', queued_jobs(count).map { _1['jid'] }.sort == ids.sort
end

def dead_job(number)
  Sidekiq.dump_json('class' => 'EchoAtSecondAttempt', 'args' => ['x' * SMALL_BYTES], 'jid' => format('%024x', number))
end

# Sidekiq keeps only the jobs that have failed for good. Each new one removes those that are too old.
def clean(count)
  dead = Sidekiq::DeadSet.new
  (1..count).each_slice(BATCH) do |numbers|
    Sidekiq.redis { |redis| redis.zadd(dead.name, numbers.map { [_1, dead_job(_1)] }) }
  end
  check 'all jobs are dead', dead.size == count
  dead.kill(dead_job(0), notify_failure: false)
  check 'only the new job is left', dead.map(&:value) == [dead_job(0)]
end

send(ARGV[0], Integer(ARGV[2])) if $PROGRAM_NAME == __FILE__
