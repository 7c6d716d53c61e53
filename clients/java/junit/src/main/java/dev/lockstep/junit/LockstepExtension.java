package dev.lockstep.junit;

import dev.lockstep.LockstepClient;
import java.util.Optional;
import org.junit.jupiter.api.extension.AfterAllCallback;
import org.junit.jupiter.api.extension.AfterEachCallback;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.jupiter.api.extension.ParameterContext;
import org.junit.jupiter.api.extension.ParameterResolver;

/**
 * Gives tests parameters of the types {@link DevNode} and {@link LockstepClient}. Each test gets an empty node, unless
 * a {@code BeforeAll} method or the constructor has such a parameter: then the tests of that class share its node.
 */
public final class LockstepExtension implements ParameterResolver, AfterEachCallback, AfterAllCallback {
    private static final ExtensionContext.Namespace NAMESPACE = ExtensionContext.Namespace.create(DevNode.class);

    /** JUnit calls this. */
    public LockstepExtension() {}

    @Override
    public boolean supportsParameter(ParameterContext parameter, ExtensionContext context) {
        Class<?> type = parameter.getParameter().getType();
        return type == DevNode.class || type == LockstepClient.class;
    }

    @Override
    public Object resolveParameter(ParameterContext parameter, ExtensionContext context) {
        // Only methods that JUnit 5 and 6 both have.
        ExtensionContext.Store store = context.getStore(NAMESPACE);
        DevNode node = store.get(DevNode.class, DevNode.class);
        if (node == null) {
            node = DevNode.start();
            store.put(DevNode.class, node);
        }
        return parameter.getParameter().getType() == DevNode.class ? node : node.client();
    }

    @Override
    public void afterEach(ExtensionContext context) {
        afterAll(context);
    }

    @Override
    public void afterAll(ExtensionContext context) {
        // Unlike get, remove does not look into the enclosing contexts.
        Optional.ofNullable(context.getStore(NAMESPACE).remove(DevNode.class, DevNode.class)).ifPresent(DevNode::close);
    }
}
