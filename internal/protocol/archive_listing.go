package protocol

// Listing decides whether an archived object that a listing of the object store does not show is
// gone, or just not listed yet. Listings may lag behind writes. An object is gone only if it was
// written so long ago that the listing had to show it.
//
// The zero value trusts every listing.
type Listing struct {
	// Lag is the longest time by which a listing may lag behind writes.
	Lag Time

	shown LSN // everything up to here has been in the store for at least Lag
	known LSN // everything up to here has been in the store since `since`, or longer
	since Time
}

// Archived notes that a node reports everything up to through as archived. Call it before each
// listing, because it also advances the time.
func (l *Listing) Archived(now Time, through LSN) {
	if l.known == 0 || now-l.since >= l.Lag {
		l.shown, l.known, l.since = l.known, max(l.known, through), now
	}
}

// Shows reports whether a listing that begins now must show the object that holds x, an LSN that a
// node has reported as archived. It becomes true between one and two Lags after that report,
// because only two points in time are remembered.
func (l *Listing) Shows(x LSN) bool { return l.Lag <= 0 || x <= l.shown }
