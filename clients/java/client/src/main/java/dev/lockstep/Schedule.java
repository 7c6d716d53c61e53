package dev.lockstep;

/** A schedule by its name. The cluster publishes its message at the times of a cron expression. */
public final class Schedule {
    /** The header that names the schedule in each of its messages. */
    public static final String NAME_HEADER = "lockstep-schedule";
    /** The header that says which time a message is for, as Unix time in milliseconds. */
    public static final String TIME_HEADER = "lockstep-scheduled-ms";

    private final Handle client;
    private final String name;

    Schedule(Handle client, String name) {
        this.client = client;
        this.name = name;
    }

    /** Its name. */
    public String name() {
        return name;
    }

    /** Creates the schedule, or replaces its spec. The same spec changes nothing, so you can put it at every start. */
    public Schedule put(ScheduleSpec spec) {
        call("client.putSchedule").with(spec).execute();
        return this;
    }

    /** When it publishes, and how far it has come. */
    public ScheduleInfo get() {
        return ScheduleInfo.read((Fields) call("client.getSchedule").execute());
    }

    /** Stops publishing. A message that is under way may still arrive. */
    public void pause() {
        call("client.pauseSchedule").execute();
    }

    /** Goes on with the next time. Those of the pause are left out. */
    public void resume() {
        call("client.resumeSchedule").execute();
    }

    /** Deletes the schedule. What it has published stays. */
    public void delete() {
        call("client.deleteSchedule").execute();
    }

    private Call call(String operation) {
        return client.call(operation).with("name", name);
    }
}
