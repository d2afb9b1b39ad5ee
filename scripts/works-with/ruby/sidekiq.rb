# Sidekiq: jobs are added at one node, and done by the command `sidekiq` at another.

require "sidekiq"
require "sidekiq/api"
require_relative "show"

class Greet
  include Sidekiq::Worker

  def perform(name)
    Sidekiq.redis { |db| db.rpush("greetings", "hello #{name}") }
  end
end

class Flaky < Greet
  sidekiq_options retry: 1

  def perform(name)
    raise "not yet" if Sidekiq.redis { |db| db.incr("attempts") } == 1

    super
  end
end

class Broken
  include Sidekiq::Worker
  sidekiq_options retry: 0

  def perform = raise("broken")
end

Sidekiq.configure_server { |config| config.options[:poll_interval_average] = 0.2 }
return if Sidekiq.server?

def greeting = wait_until { Sidekiq.redis { |db| db.lpop("greetings") } }

puts "Sidekiq #{Sidekiq::VERSION}"
Sidekiq.redis = {url: ARGV[0]}
worker = spawn({"REDIS_URL" => ARGV[1]}, "sidekiq", "--require", File.expand_path(__FILE__), "--concurrency", "2", out: :err)

show("run a job") { Greet.perform_async("Ann") && greeting }
show("delay") { Greet.perform_in(0.5, "Bob") && greeting }
show("retry") do
  Flaky.perform_async("Eve")
  failed = wait_until { Sidekiq::RetrySet.new.first }
  failed.retry
  [failed["error_message"], greeting]
end
show("fail") { Broken.perform_async && wait_until { Sidekiq::DeadSet.new.first }["error_message"] }
show("200 jobs at once") do
  Sidekiq::Client.push_bulk("class" => Greet, "args" => Array.new(200) { |number| [number] })
  Array.new(200) { greeting }.uniq.size
end
show("list workers") { wait_until { Sidekiq::ProcessSet.new.first }["concurrency"] }
show("clear a queue") do
  3.times { Greet.set(queue: "idle").perform_async("nobody") }
  queue = Sidekiq::Queue.new("idle")
  [queue.size, queue.clear && queue.size]
end
Process.kill("TERM", worker)
Process.wait(worker)
show("count") { Sidekiq::Stats.new.then { |stats| [stats.processed, stats.failed, stats.enqueued, stats.dead_size] } }
