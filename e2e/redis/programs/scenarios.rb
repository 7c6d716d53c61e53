# Uses a Ruby library as its manual does: scenarios.rb NAME, with REDIS_URL set.

def check(found, expected)
  raise "expected #{expected.inspect}, found #{found.inspect}" unless found == expected
end

def cache_store
  require 'logger'
  require 'active_support/all'
  # By default it hides errors.
  ActiveSupport::Cache::RedisCacheStore.new(url: ENV.fetch('REDIS_URL'), read_timeout: 60,
                                            error_handler: ->(exception:, **) { raise exception })
end

def rails_cache
  cache = cache_store
  check [1, 2].map { |value| cache.fetch('page:a', expires_in: 600) { value } }, [1, 1]
  cache.write_multi('page:b' => 2, 'other' => 3)
  check cache.increment('visits', 2, expires_in: 600), 2
  cache.delete_matched('page:*')
  check cache.read_multi('page:a', 'page:b', 'other'), { 'other' => 3 }
end

def rack_attack
  store = cache_store
  require 'rack/attack'
  Rack::Attack.cache.store = store
  Rack::Attack.throttle('all', limit: 2, period: 30 * 86_400) { 'ada' }
  browser = Rack::MockRequest.new(Rack::Attack.new(->(_) { [200, {}, []] }))
  check Array.new(3) { browser.get('/').status }, [200, 200, 429]
end

def sidekiq
  require_relative 'sidekiq_jobs'
  require 'sidekiq/api'
  Note.perform_bulk([[1], [2]])
  Note.perform_in(1, 3)
  Note.set(retry: 0).perform_async('not a number')
  check [Sidekiq::Queue.new.size, Sidekiq::ScheduledSet.new.size], [3, 1]
  worker = spawn('ruby', Gem.bin_path('sidekiq', 'sidekiq'), '-r', "#{__dir__}/sidekiq_jobs.rb", %i[out err] => 'worker.log')
  sleep 0.5 until Sidekiq::Stats.new.processed == 4
  check [File.read('done').split.sort, Sidekiq::DeadSet.new.size, Sidekiq::ProcessSet.new.size], [%w[1 2 3], 1, 1]
  # As the web interface stops it.
  Sidekiq::ProcessSet.new.each(&:stop!)
  check Process.wait2(worker).last.success?, true
  check File.readlines('worker.log').grep(/ERR/), []
end

send(ARGV.fetch(0).tr('-', '_'))
