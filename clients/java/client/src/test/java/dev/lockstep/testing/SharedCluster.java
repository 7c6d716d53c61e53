package dev.lockstep.testing;

import dev.lockstep.LockstepClient;
import java.util.Set;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.jupiter.api.extension.ParameterContext;
import org.junit.jupiter.api.extension.ParameterResolver;

/** Gives tests the one {@link Cluster} that nobody breaks, or a client of it that is closed after the test. */
public final class SharedCluster implements ParameterResolver {
    /** JUnit calls this. */
    public SharedCluster() {}

    @Override
    public boolean supportsParameter(ParameterContext parameter, ExtensionContext context) {
        return Set.of(Cluster.class, LockstepClient.class).contains(parameter.getParameter().getType());
    }

    @Override
    public Object resolveParameter(ParameterContext parameter, ExtensionContext context) {
        Cluster cluster = context.getRoot().getStore(ExtensionContext.Namespace.GLOBAL)
                .computeIfAbsent(Cluster.class, key -> Cluster.start(), Cluster.class);
        if (parameter.getParameter().getType() == Cluster.class) {
            return cluster;
        }
        return context.getStore(ExtensionContext.Namespace.GLOBAL)
                .computeIfAbsent(parameter.getIndex(), key -> cluster.connect());
    }
}
