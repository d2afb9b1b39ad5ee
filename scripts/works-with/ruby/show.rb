# Prints what a program does with its library: a line for each operation, with its name and its result.

def show(name)
  puts "#{name}: #{yield.inspect}"
rescue StandardError => e
  puts "#{name}: failed: #{e.class}: #{e.message.inspect}"
end

# Whether a value that is about to expire does so: reads it until it is nil, or false after 30 seconds.
def gone?
  deadline = Process.clock_gettime(Process::CLOCK_MONOTONIC) + 30
  until yield.nil?
    return false if Process.clock_gettime(Process::CLOCK_MONOTONIC) > deadline

    sleep 0.01
  end
  true
end

# Reads a value until it is truthy, and returns it. Raises after 30 seconds.
def wait_until
  deadline = Process.clock_gettime(Process::CLOCK_MONOTONIC) + 30
  until (value = yield)
    raise "waited in vain" if Process.clock_gettime(Process::CLOCK_MONOTONIC) > deadline

    sleep 0.02
  end
  value
end
