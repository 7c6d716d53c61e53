# A Sidekiq application. As a program, it is the drill's producer: it sends a job for each line of the input.

require 'sidekiq'

# Appends its number to the file `done`.
class Note
  include Sidekiq::Worker

  def perform(number)
    sleep 0.01
    File.write('done', "#{Integer(number)}\n", mode: 'a')
  end
end

def produce(number)
  Note.perform_async(number)
rescue StandardError => e
  warn "sending #{number} again: #{e}"
  sleep 0.1
  retry
end

if $PROGRAM_NAME == __FILE__
  numbers = Queue.new
  threads = Array.new(5) do
    Thread.new do
      while (number = numbers.pop)
        produce(number)
      end
    end
  end
  $stdin.each_line { |line| numbers << line.to_i }
  numbers.close
  threads.each(&:join)
end
