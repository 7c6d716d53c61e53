package programs;

/** Runs the scenario that its argument names, with REDIS_URL set. */
final class Main {
    private Main() {}

    public static void main(String[] arguments) {
        var url = System.getenv("REDIS_URL");
        // After a failure, the libraries' threads would keep the program alive.
        try {
            switch (arguments[0]) {
                case "jedis-cache" -> JedisScenario.run(url);
                case "lettuce" -> LettuceScenario.run(url);
                case "redisson" -> RedissonScenario.run(url);
                case "spring-data-redis" -> SpringDataScenario.run(url);
                case "spring-session" -> SpringSessionScenario.run(url);
                default -> throw new IllegalArgumentException("no such scenario: " + arguments[0]);
            }
        } catch (Exception | AssertionError error) {
            error.printStackTrace();
            System.exit(1);
        }
    }
}
