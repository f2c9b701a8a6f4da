import io.aeron.Aeron;
import io.aeron.AeronCounters;
import io.aeron.ExclusivePublication;
import io.aeron.Image;
import io.aeron.Publication;
import io.aeron.RethrowingErrorHandler;
import io.aeron.archive.Archive;
import io.aeron.archive.client.AeronArchive;
import io.aeron.cluster.ConsensusModule;
import io.aeron.cluster.codecs.CloseReason;
import io.aeron.cluster.service.ClientSession;
import io.aeron.cluster.service.Cluster;
import io.aeron.cluster.service.ClusteredService;
import io.aeron.cluster.service.ClusteredServiceContainer;
import io.aeron.driver.MediaDriver;
import io.aeron.logbuffer.Header;
import java.util.concurrent.CompletableFuture;
import org.agrona.DirectBuffer;
import org.agrona.SystemUtil;
import org.agrona.concurrent.AgentInvoker;
import org.agrona.concurrent.IdleStrategy;
import org.agrona.concurrent.NoOpLock;
import org.agrona.concurrent.YieldingIdleStrategy;

/**
 * A member of Aeron Cluster. Its service only acknowledges: it answers each committed record with an empty message.
 * On few cores, every thread that yields delays the others, so the consensus module's thread also runs the media
 * driver. The archive keeps a thread, since the driver must send while it syncs. The argument is a file of properties.
 */
public final class Member implements ClusteredService {
    private Cluster cluster;

    public static void main(String[] args) {
        Thread.setDefaultUncaughtExceptionHandler((thread, cause) -> Driver.fail(cause));
        SystemUtil.loadPropertiesFile(args[0]);
        AgentInvoker driver = MediaDriver.launch().sharedAgentInvoker();
        IdleStrategy drive = new IdleStrategy() {
            @Override
            public void idle(int work) {
                YieldingIdleStrategy.INSTANCE.idle(work + driver.invoke());
            }

            @Override
            public void idle() {
                idle(0);
            }

            @Override
            public void reset() {}
        };
        var others = CompletableFuture.runAsync(() -> {
            Archive.launch();
            ClusteredServiceContainer.launch(new ClusteredServiceContainer.Context().clusteredService(new Member()));
        });
        while (!others.isDone()) {
            drive.idle();
        }
        others.join();
        Aeron aeron = Aeron.connect(new Aeron.Context().useConductorAgentInvoker(true).driverAgentInvoker(driver)
                .subscriberErrorHandler(RethrowingErrorHandler.INSTANCE).clientLock(NoOpLock.INSTANCE)
                .awaitingIdleStrategy(YieldingIdleStrategy.INSTANCE));
        String local = AeronArchive.Configuration.localControlChannel();
        ConsensusModule.launch(new ConsensusModule.Context().aeron(aeron).idleStrategySupplier(() -> drive)
                .errorCounter(aeron.addCounter(AeronCounters.CLUSTER_CONSENSUS_MODULE_ERROR_COUNT_TYPE_ID, "errors"))
                .errorHandler(Throwable::printStackTrace)
                .archiveContext(new AeronArchive.Context().controlRequestChannel(local).controlResponseChannel(local)
                        .idleStrategy(drive)));
    }

    @Override
    public void onStart(Cluster cluster, Image snapshot) {
        this.cluster = cluster;
    }

    @Override
    public void onSessionMessage(
            ClientSession session, long time, DirectBuffer buffer, int offset, int length, Header header) {
        for (long result; (result = session.offer(buffer, offset, 0)) < 0; cluster.idleStrategy().idle()) {
            if (result != Publication.BACK_PRESSURED && result != Publication.ADMIN_ACTION) {
                return; // the client has gone
            }
        }
    }

    @Override
    public void onSessionOpen(ClientSession session, long time) {}

    @Override
    public void onSessionClose(ClientSession session, long time, CloseReason reason) {}

    @Override
    public void onTimerEvent(long id, long time) {}

    @Override
    public void onTakeSnapshot(ExclusivePublication snapshot) {}

    @Override
    public void onRoleChange(Cluster.Role role) {}

    @Override
    public void onTerminate(Cluster cluster) {}
}
