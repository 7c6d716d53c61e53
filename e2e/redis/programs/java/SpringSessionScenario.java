package programs;

import static org.springframework.session.FindByIndexNameSessionRepository.PRINCIPAL_NAME_INDEX_NAME;
import static programs.Checks.equal;
import static programs.Checks.next;

import java.time.Duration;
import java.util.HashSet;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.stream.Stream;
import org.springframework.context.annotation.Configuration;
import org.springframework.session.Session;
import org.springframework.session.SessionRepository;
import org.springframework.session.data.redis.RedisIndexedSessionRepository;
import org.springframework.session.data.redis.RedisSessionRepository;
import org.springframework.session.data.redis.config.annotation.web.http.EnableRedisHttpSession;
import org.springframework.session.data.redis.config.annotation.web.http.EnableRedisIndexedHttpSession;
import org.springframework.session.events.SessionDeletedEvent;
import org.springframework.session.events.SessionExpiredEvent;

/** Uses both repositories of Spring Session, as its annotations set them up. */
final class SpringSessionScenario {
    private static final Duration HOUR = Duration.ofHours(1);

    private SpringSessionScenario() {}

    @Configuration(proxyBeanMethods = false)
    @EnableRedisHttpSession(redisNamespace = "plain")
    static class Plain {}

    @Configuration(proxyBeanMethods = false)
    @EnableRedisIndexedHttpSession
    static class Indexed {}

    static void run(String url) throws Exception {
        try (var plainContext = SpringDataScenario.start(url, Plain.class);
                var indexedContext = SpringDataScenario.start(url, Indexed.class)) {
            SessionRepository<? extends Session> plain = plainContext.getBean(RedisSessionRepository.class);
            var indexed = indexedContext.getBean(RedisIndexedSessionRepository.class);
            var deleted = new LinkedBlockingQueue<String>();
            var expired = new LinkedBlockingQueue<String>();
            indexedContext.addApplicationListener(event -> {
                switch (event) {
                    case SessionDeletedEvent it -> deleted.add(it.getSession().getAttribute("cart"));
                    case SessionExpiredEvent it -> expired.add(it.getSession().getAttribute("cart"));
                    default -> { }
                }
            });
            logInAndOut(plain);
            logInAndOut(indexed);
            next("pens", deleted);

            var brief = save(indexed, "ann", "ink", Duration.ofSeconds(3));
            next("ink", expired);
            equal(null, indexed.findById(brief));
            equal(Set.of(), indexed.findByPrincipalName("ann").keySet());

            var ids = new HashSet<String>();
            Workload.run(
                    new Workload(
                            "sessions",
                            number -> ids.add(save(plain, "bob", number, HOUR)),
                            () -> carts(ids.stream().map(plain::findById))),
                    new Workload(
                            "indexed-sessions",
                            number -> save(indexed, "bob", number, HOUR),
                            () -> carts(indexed.findByPrincipalName("bob").values().stream())),
                    Workload.ofMessages(
                            "events", number -> indexed.deleteById(save(indexed, "cy", number, HOUR)), deleted));
        }
    }

    private static <S extends Session> void logInAndOut(SessionRepository<S> sessions) {
        var first = save(sessions, "ann", "pens", HOUR);
        var session = sessions.findById(first);
        // As Spring Security does at a login.
        var second = session.changeSessionId();
        sessions.save(session);
        equal(null, sessions.findById(first));
        equal("pens", sessions.findById(second).getAttribute("cart"));
        sessions.deleteById(second);
        equal(null, sessions.findById(second));
    }

    private static <S extends Session> String save(
            SessionRepository<S> sessions, String user, String cart, Duration idle) {
        var session = sessions.createSession();
        session.setAttribute(PRINCIPAL_NAME_INDEX_NAME, user);
        session.setAttribute("cart", cart);
        session.setMaxInactiveInterval(idle);
        sessions.save(session);
        return session.getId();
    }

    private static List<String> carts(Stream<? extends Session> sessions) {
        return sessions.filter(Objects::nonNull)
                .map(session -> session.<String>getAttribute("cart"))
                .toList();
    }
}
