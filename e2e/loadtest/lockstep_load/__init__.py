"""Load on locks, queues and the cache from Locust, with a checker in it. See docs/operate/loadtest.md."""
