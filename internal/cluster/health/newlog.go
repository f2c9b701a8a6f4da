package health

// NoNewLogs is the kind of the finding about Cluster.NewLog. Only the commands ask that question,
// so it is not among Kinds, and has no metric.
const NoNewLogs Kind = "no_new_logs"

// Refusal says why no log with the default options could be created. It is zero if one could.
type Refusal struct {
	Why string // with the next step
	// Chosen means that the cluster is too small for such a log, but has only logs that it suits.
	Chosen bool
}

// addRefusal reports that the cluster takes no new log.
func (a *Assessment) addRefusal(r Refusal) {
	if r.Why == "" {
		return
	}
	severity := Warning
	if r.Chosen {
		severity = Notice
	}
	a.add(severity, NoNewLogs, 1, "No log with the default options can be created: %s.", r.Why)
}
