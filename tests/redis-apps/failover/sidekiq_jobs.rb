# frozen_string_literal: true

# Sidekiq with the settings of docs/reference/redis-certified.md. run.py describes the arguments.
# The worker process loads this file too.

require 'sidekiq'

if $PROGRAM_NAME == __FILE__
  role, queue, ENV['PORTS'] = ARGV
  exec('sidekiq', '--concurrency', '1', '--queue', queue, '--require', File.expand_path(__FILE__)) if role == 'work'
end

$stdout.sync = true
Redis.silence_deprecations = true
Sidekiq.logger = Logger.new($stderr, level: Logger::WARN)
login = { username: 'app', password: ENV.fetch('TOKEN') }
Sidekiq.redis = {
  url: 'redis://polyarch-certified/1',
  sentinels: ENV.fetch('PORTS').split(',').map { |port| { host: '127.0.0.1', port: Integer(port), **login } },
  connect_timeout: 2,
  read_timeout: 15,
  **login
}

# Reports its start and its end.
class Note
  include Sidekiq::Worker

  def perform(job)
    puts "started #{job}"
    sleep 0.1 while job.end_with?('held') && !File.exist?('released')
    puts "finished #{job}"
  end
end

if role == 'produce'
  $stdin.each_line do |line|
    target, job = line.split
    Note.set(queue: target).perform_async(job)
    puts "added #{job}"
  rescue Redis::BaseConnectionError => e
    warn e.message
    puts "failed #{job}"
  end
end
