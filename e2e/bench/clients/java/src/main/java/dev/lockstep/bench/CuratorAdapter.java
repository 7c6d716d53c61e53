package dev.lockstep.bench;

import java.util.List;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.retry.RetryOneTime;

/** Curator's usual lock. */
final class CuratorAdapter implements Library.Locks {
    private final CuratorFramework client;

    CuratorAdapter(List<String> addresses) throws InterruptedException {
        client = CuratorFrameworkFactory.builder()
                .connectString(String.join(",", addresses))
                .retryPolicy(new RetryOneTime(100))
                // Otherwise ZooKeeper deletes the parents of free locks each minute, and Curator creates them again.
                .dontUseContainerParents()
                .build();
        client.start();
        client.blockUntilConnected();
    }

    @Override
    public void lockAndRelease(String name) throws Exception {
        var mutex = new InterProcessMutex(client, "/" + name);
        mutex.acquire();
        mutex.release();
    }

    @Override
    public void close() {
        client.close();
    }
}
