package postgres

// # The rules of the receiver
//
// Beyond what README.md promises, a [Receiver] keeps these rules:
//
//   - It confirms WAL within a partial segment, so a fast shutdown ends, and becoming synchronous
//     needs no restart. It does not keep a stopping primary alive by reconnecting.
//   - Its connection outlasts an idle database and a lost quorum. A takeover works even at
//     max_connections.
//   - A new slot reserves WAL at once, and a lost slot is replaced if the WAL remains.
//   - After a promotion, it stores the rest of the old timeline first. It refuses a second
//     promotion to the same timeline.
//   - It never overwrites stored WAL. WAL segments need not be 16 MiB, and a switched segment is
//     archived.
//   - Neither one hung node nor one refused archive object stops it.
