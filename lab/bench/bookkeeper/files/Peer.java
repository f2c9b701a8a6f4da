import io.netty.buffer.PooledByteBufAllocator;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.function.Consumer;
import org.apache.bookkeeper.client.BKException;
import org.apache.bookkeeper.client.BookKeeper;
import org.apache.bookkeeper.client.LedgerHandle;
import org.apache.bookkeeper.conf.ClientConfiguration;

/**
 * The client of Apache BookKeeper. A log is a ledger with three bookies, a write quorum of three and an acknowledgement
 * quorum of two. Arguments: the metadata service's URI, and whether the client's threads wait busily.
 */
public final class Peer extends Driver {
    private final BookKeeper bk;
    private final List<LedgerHandle> ledgers = new ArrayList<>();

    public static void main(String[] args) throws Exception {
        new Peer(args[0], Boolean.parseBoolean(args[1])).serve();
    }

    private Peer(String uri, boolean busy) throws Exception {
        ClientConfiguration conf = new ClientConfiguration();
        conf.setMetadataServiceUri(uri);
        conf.setNettyMaxFrameSizeBytes(5 << 20);
        conf.setProperty("ledgerManagerFactoryClass", "org.apache.bookkeeper.meta.HierarchicalLedgerManagerFactory");
        conf.setBusyWaitEnabled(busy);
        conf.setNumWorkerThreads(1);
        conf.setNumIOThreads(1);
        bk = new BookKeeper(conf);
    }

    @Override
    void open() throws Exception {
        ledgers.add(bk.createLedger(3, 3, 2, BookKeeper.DigestType.CRC32C, new byte[0]));
    }

    @Override
    void append(int log, byte[] record, Consumer<Exception> done) {
        ledgers.get(log).asyncAddEntry(PooledByteBufAllocator.DEFAULT.directBuffer(record.length).writeBytes(record),
                (rc, ledger, entry, ctx) -> done.accept(rc == BKException.Code.OK ? null : BKException.create(rc)),
                null);
    }

    @Override
    void read(Consumer<ByteBuffer> record) throws Exception {
        for (LedgerHandle ledger : ledgers) {
            for (long first = 0, last = ledger.getLastAddConfirmed(); first <= last; first += 256) {
                for (var entry : Collections.list(ledger.readEntries(first, Math.min(first + 255, last)))) {
                    record.accept(ByteBuffer.wrap(entry.getEntry()));
                }
            }
        }
    }
}
