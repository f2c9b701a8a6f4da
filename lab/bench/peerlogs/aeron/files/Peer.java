import io.aeron.Aeron;
import io.aeron.CommonContext;
import io.aeron.FragmentAssembler;
import io.aeron.Publication;
import io.aeron.Subscription;
import io.aeron.archive.client.AeronArchive;
import io.aeron.cluster.ClusterMember;
import io.aeron.cluster.ConsensusModule;
import io.aeron.cluster.client.AeronCluster;
import io.aeron.cluster.codecs.MessageHeaderDecoder;
import io.aeron.cluster.codecs.SessionMessageHeaderDecoder;
import io.aeron.driver.MediaDriver;
import java.nio.ByteBuffer;
import java.util.ArrayDeque;
import java.util.Arrays;
import java.util.function.Consumer;
import java.util.stream.Collectors;
import org.agrona.SystemUtil;
import org.agrona.concurrent.AgentInvoker;
import org.agrona.concurrent.IdleStrategy;
import org.agrona.concurrent.UnsafeBuffer;
import org.agrona.concurrent.YieldingIdleStrategy;

/**
 * The client of Aeron Cluster. The calling thread also does the work of the media driver, so a record passes no other
 * thread, and an idle client uses no CPU. The argument is a file of properties.
 */
public final class Peer extends Driver {
    private static final String ANY_PORT = "aeron:udp?endpoint=127.0.0.1:0";

    private final ClusterMember[] members = ClusterMember.parse(ConsensusModule.Configuration.clusterMembers());
    private final IdleStrategy idle = YieldingIdleStrategy.INSTANCE;
    private final UnsafeBuffer buffer = new UnsafeBuffer();
    /** The appends in flight. One session's records commit in order. */
    private final ArrayDeque<Consumer<Exception>> waiting = new ArrayDeque<>();
    private final AgentInvoker driver;
    private final Aeron aeron;
    private final AeronCluster cluster;

    public static void main(String[] args) {
        SystemUtil.loadPropertiesFile(args[0]);
        new Peer().serve();
    }

    private Peer() {
        String dir = CommonContext.getAeronDirectoryName() + "-client" + ProcessHandle.current().pid();
        driver = MediaDriver.launch(new MediaDriver.Context().aeronDirectoryName(dir)).sharedAgentInvoker();
        aeron = Aeron.connect(new Aeron.Context().aeronDirectoryName(dir).useConductorAgentInvoker(true)
                .driverAgentInvoker(driver).errorHandler(Driver::fail));
        cluster = AeronCluster.connect(new AeronCluster.Context().aeron(aeron).agentInvoker(driver)
                .egressChannel(ANY_PORT + "|term-length=1m")
                .ingressEndpoints(Arrays.stream(members).map(m -> m.id() + "=" + m.ingressEndpoint())
                        .collect(Collectors.joining(",")))
                .egressListener((session, time, from, offset, length, header) -> waiting.remove().accept(null)));
    }

    @Override
    void open() {}

    @Override
    void append(int log, byte[] record, Consumer<Exception> done) {
        buffer.wrap(record);
        for (long result; (result = cluster.offer(buffer, 0, record.length)) < 0; poll()) {
            if (result != Publication.BACK_PRESSURED && result != Publication.ADMIN_ACTION) {
                throw new IllegalStateException("the leader takes no records: " + Publication.errorString(result));
            }
        }
        waiting.add(done);
    }

    @Override
    boolean poll() {
        idle.idle(invoke() + cluster.pollEgress());
        return !waiting.isEmpty();
    }

    private int invoke() {
        return driver.invoke() + aeron.conductorAgentInvoker().invoke();
    }

    /** Replays the Raft log from the files of the leader's archive, in which it is the first recording. */
    @Override
    void read(Consumer<ByteBuffer> record) {
        var header = new MessageHeaderDecoder();
        var message = new SessionMessageHeaderDecoder();
        var handler = new FragmentAssembler((from, offset, length, frame) -> {
            if (header.wrap(from, offset).templateId() == SessionMessageHeaderDecoder.TEMPLATE_ID
                    && message.wrapAndApplyHeader(from, offset, header).clusterSessionId()
                            == cluster.clusterSessionId()) {
                byte[] bytes = new byte[length - AeronCluster.SESSION_HEADER_LENGTH];
                from.getBytes(offset + AeronCluster.SESSION_HEADER_LENGTH, bytes);
                record.accept(ByteBuffer.wrap(bytes));
            }
        });
        AeronArchive archive = AeronArchive.connect(new AeronArchive.Context().aeron(aeron).agentInvoker(driver)
                .controlRequestChannel("aeron:udp?endpoint=" + members[cluster.leaderMemberId()].archiveEndpoint())
                .controlResponseChannel(ANY_PORT));
        Subscription replay = aeron.addSubscription(ANY_PORT, 1);
        long end = archive.getRecordingPosition(0), deadline = System.nanoTime() + cluster.context().messageTimeoutNs();
        archive.startReplay(0, 0, end, replay.tryResolveChannelEndpointPort(), replay.streamId());
        while ((replay.hasNoImages() || replay.imageAtIndex(0).position() < end) && System.nanoTime() < deadline) {
            idle.idle(invoke() + replay.poll(handler, 256));
        }
    }
}
