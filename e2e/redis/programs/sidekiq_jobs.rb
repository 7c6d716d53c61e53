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

if $PROGRAM_NAME == __FILE__
  $stdin.each_line do |line|
    Note.perform_async(line.to_i)
  rescue StandardError => e
    warn "sending #{line.to_i} again: #{e}"
    sleep 0.1
    retry
  end
end
