package lst

// # Known faults of storage engines
//
// Each of these requirements rules out a fault that users of similar engines have reported.
// cases_test.go lists their tests.
//
//   - Commits after recovery from a torn write survive the next restart (LC1).
//   - A checksum error in durable data never silently ends the replay (LC2).
//   - Old bytes in a preallocated file are never parsed as records (LC3).
//   - A payload is never parsed as a frame (LC4).
//   - Sequence numbers survive an empty newest file (LC5).
//   - A file without a header does not prevent opening (LC6).
//   - A missing segment is named (LC7).
//   - A deleted key stays deleted (LC8).
//   - An emptied stream remembers its next sequence number (LC9).
//   - A restart on a full disk deletes no data (LC10).
//   - A full store resumes without a restart (LC11).
//   - Nothing is acknowledged after a failed sync, and a restart builds only on what the disk has
//     (LC12).
//   - File descriptors do not grow with the number of streams (LC13).
//   - Dropping a segment is safe beside readers (LC14).
//   - A read-only open leaves the directory unchanged (LC15).
//   - A read-only open of a truncated file does not crash (LC16).
//   - Restart time does not grow with the number of streams (LC17).
//   - Restart time does not grow with the stored data (LC18).
//   - A clock jump neither stops retention nor drops recent records (LC19).
//   - Dropped files are closed, and pinned space is reported (LC20).
//   - Every length is validated before that much memory is allocated (LC21).
//   - A power cut leaves no hole between segments (LC22).
//   - A crash loop leaks no disk space (LC23).
