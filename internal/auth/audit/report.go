package audit

import (
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"
)

// maxReportBytes has room for the longest names and texts, even if JSON escapes every byte.
const maxReportBytes = 32 << 10

// MaxReportText limits the Detail and the Failure that a client reports.
const MaxReportText = 1 << 10

// ReadReport decodes an event that a client wants to have recorded. It leaves out all that the node
// knows better: the time, the node and the caller.
func ReadReport(r io.Reader) (Event, error) {
	var e Event
	if err := json.NewDecoder(io.LimitReader(r, maxReportBytes)).Decode(&e); err != nil {
		return Event{}, fmt.Errorf("the event is malformed: %w", err)
	}
	if !strings.HasPrefix(e.Action, KafkaPrefix) || !slices.Contains(Actions, e.Action) {
		return Event{}, fmt.Errorf("no client may report the action %.40q", e.Action)
	}
	return Event{Action: e.Action, Log: e.Log, Detail: e.Detail, Failure: e.Failure, Kafka: e.Kafka}, nil
}
