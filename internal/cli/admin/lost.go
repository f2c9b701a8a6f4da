package admin

import (
	"fmt"
	"strings"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/cli"
)

// Lost is a lost range as --json prints it.
type Lost struct {
	From    btrlog.LSN   `json:"from"`
	To      btrlog.LSN   `json:"to"`
	Epoch   btrlog.Epoch `json:"epoch"`
	At      time.Time    `json:"at"`
	Skipped bool         `json:"skipped"`
}

// LostOf never returns nil, so that JSON shows an empty list.
func LostOf(lost []btrlog.LostRange) []Lost {
	out := make([]Lost, len(lost))
	for i, l := range lost {
		out[i] = Lost(l)
	}
	return out
}

// String describes the range.
func (l Lost) String() string {
	if l.Skipped {
		return fmt.Sprintf("skipped: %s; records may have been acknowledged there, none was found",
			cli.LSNRange(l.From, l.To))
	}
	return fmt.Sprintf("lost: %s; committed, but no copy was found", cli.LSNRange(l.From, l.To))
}

// LostHolds names the holds that kept records which were given up.
type LostHolds []string

// HoldsOfLoss returns the holds of a log that a loss concerns.
func HoldsOfLoss(log btrlog.LogInfo, lost []btrlog.LostRange) LostHolds {
	var last btrlog.LSN
	for _, l := range lost {
		last = max(last, l.To)
	}
	return log.HoldsThrough(last)
}

// String says what that means.
func (h LostHolds) String() string {
	return "the readers of these holds will meet that gap: " + strings.Join(h, ", ")
}
