package sim

import (
	"errors"
	"testing"

	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/takeover"
)

// These scenes put another client between two steps of a takeover.

func (s *scene) wantKind(err, want error) {
	s.t.Helper()
	if kind, _, _ := failure.KindOf(err); err == nil || !errors.Is(kind, want) {
		s.t.Errorf("got %v, want %v", err, want)
	}
}

func TestRaceAFencedInstallActivatesNothing(t *testing.T) {
	play(t, nil, func(s *scene) {
		s.writer()
		p := s.player()
		p.before(installing, s.raiseUnheard)
		s.wantKind(p.tryOpen(openOptions{}), failure.ErrFenced)
		s.proc.sleep(second)
		for _, n := range s.nodes {
			if status, _ := n.core.Log(s.log.id); status.Activated > 1 {
				t.Errorf("%s has activated epoch %d, which is not on record", n.id, status.Activated)
			}
		}
	})
}

func TestRaceConsentAndSilenceHoldForOneOwner(t *testing.T) {
	for want, o := range map[error]openOptions{
		failure.ErrFenced:       {consent: true, survey: true},
		failure.ErrWriterActive: {standby: true},
	} {
		play(t, func(p *params) { p.nodes = 3 }, func(s *scene) {
			s.writer()
			var rival *player
			p := s.player()
			p.before(raising, func() { rival = s.writer() })
			s.wantKind(p.tryOpen(o), want)
			rival.mustGoOn(true)
		})
	}
}

func TestRaceAMoveOfASilentLogSparesANewWriter(t *testing.T) {
	play(t, nil, func(s *scene) {
		s.writer()
		p := s.player()
		p.before(raising, func() { s.writer() })
		s.wantKind(p.tryOpen(openOptions{maintenance: true, standby: true}), failure.ErrWriterActive)
		if got := s.record().Epoch; got != 2 {
			t.Errorf("the log is at epoch %d", got)
		}
	})
}

func TestRaceConsentAllowsNoSecondEpoch(t *testing.T) {
	play(t, func(p *params) { p.nodes = 3 }, func(s *scene) {
		s.writer()
		p := s.player()
		p.before(installing, s.move)
		s.wantKind(p.tryOpen(openOptions{consent: true, survey: true}), failure.ErrFenced)
	})
}

func TestRaceConsentIsForOneEpochOfOneLog(t *testing.T) {
	play(t, nil, func(s *scene) {
		s.writer()
		w, p := s.writer(), s.player()
		for _, consent := range []takeover.AcceptLoss{{Log: s.log.id, Epoch: 1}, {Log: s.log.id + 1, Epoch: 2}} {
			s.wantKind(p.pursue(&intent{log: s.log}, func(c *takeover.Client) error {
				_, err := c.Write(p.context(10*second), "open", s.log.name, &takeover.Write{AcceptLoss: &consent})
				return err
			}), failure.ErrInvalid)
		}
		w.mustGoOn(true)
	})
}

func TestRaceGivingUpTheLastRecordsSparesANewWriter(t *testing.T) {
	play(t, func(p *params) { p.nodes = 3 }, func(s *scene) {
		w, p := s.writer(), s.player()
		p.vanished = protocol.LostRanges{{From: 1, To: 1}}
		p.before(installing+raising, func() { w = s.writer() })
		s.wantKind(p.tryOpen(openOptions{consent: true, survey: true}), failure.ErrFenced)
		w.mustGoOn(true)
	})
}

func TestRaceAnOpenOutlastsAMoveButNoWriter(t *testing.T) {
	play(t, nil, func(s *scene) {
		s.writer()
		p := s.player()
		p.before(installing, s.move)
		p.mustOpen(openOptions{standby: true})
		p.mustGoOn(true)

		var rival *player
		p.before(installing, func() {
			rival = s.writer()
			s.move()
		})
		s.wantKind(p.tryOpen(openOptions{}), failure.ErrFenced)
		rival.mustGoOn(true)

		p.before(installing, s.move)
		p.before(installing+raising, func() { rival = s.writer() })
		s.wantKind(p.tryOpen(openOptions{}), failure.ErrFenced)
		rival.mustGoOn(true)
	})
}

func TestRaceAStrandedOpenChoosesAgainButFencesNobody(t *testing.T) {
	for _, hasRival := range []bool{false, true} {
		play(t, func(p *params) {
			rescueWorld.adjust(p)
			p.writers, p.logs, p.faults = 0, 1, nil
		}, func(s *scene) {
			s.writer()
			p := s.player()
			p.before(installing, func() { s.members(s.log)[0].kill() })
			if !hasRival {
				p.mustOpen(openOptions{})
				p.mustGoOn(true)
				if c := &s.counters; c.Stranded != 1 || c.Rescues != 1 {
					t.Errorf("the open was stranded %d times, and rescued %d times", c.Stranded, c.Rescues)
				}
				return
			}
			var rival *player
			p.before(installing+raising, func() { rival = s.writer() })
			s.wantKind(p.tryOpen(openOptions{}), failure.ErrFenced)
			rival.mustGoOn(true)
		})
	}
}

func TestRaceAReopenSparesANewWriter(t *testing.T) {
	play(t, nil, func(s *scene) {
		var rival *player
		p := s.writer()
		p.before(raising, func() { rival = s.writer() })
		p.reopen()
		p.mustGoOn(false)
		rival.mustGoOn(true)
	})
}

func TestRaceALostReplyIsNoLostRace(t *testing.T) {
	play(t, nil, func(s *scene) {
		s.writer()
		p := s.player()
		p.unconfirmed = true
		p.mustOpen(openOptions{standby: true})
		p.reopen()
		p.mustGoOn(true)
		if got := s.record().Epoch; got != 3 {
			t.Errorf("three opens have taken %d epochs", got)
		}
	})
}

func TestRaceAMoveThatCannotStoreItsNodesLeavesTheWriter(t *testing.T) {
	play(t, func(p *params) { p.nodes = 6 }, func(s *scene) {
		w, p := s.writer(), s.player()
		p.refuses = "/ensembles/"
		s.wantKind(p.tryOpen(openOptions{maintenance: true, move: true}), failure.ErrUnavailable)
		for _, n := range s.nodes {
			if status, _ := n.core.Log(s.log.id); status.Promised > 1 {
				t.Errorf("%s has promised epoch %d", n.id, status.Promised)
			}
		}
		w.mustGoOn(true)
	})
}

func TestRaceOnlyOneClientResumes(t *testing.T) {
	resume := openOptions{resumes: 1}
	fail := openOptions{resumes: 1, breakOff: &breakOff{repairs: 1000}}
	play(t, nil, func(s *scene) {
		s.writer().close()
		s.move()
		first, second := s.player(), s.player()
		s.wantKind(second.tryOpen(fail), failure.ErrUnavailable)
		first.mustOpen(resume) // a move and a failed open do not count
		s.wantKind(second.tryOpen(resume), failure.ErrFenced)
		first.mustGoOn(true)

		// The first client has missed its success. Its failed repetition hides nothing.
		s.wantKind(first.tryOpen(fail), failure.ErrUnavailable)
		s.wantKind(second.tryOpen(resume), failure.ErrFenced)
		first.mustOpen(resume)
		s.move()
		s.wantKind(second.tryOpen(resume), failure.ErrFenced)
		first.mustGoOn(true)
	})
	play(t, nil, func(s *scene) {
		s.writer().close()
		first, second := s.player(), s.player()
		second.before(raising, func() {
			first.mustOpen(resume)
			s.move()
		})
		s.wantKind(second.tryOpen(resume), failure.ErrFenced)
		first.mustGoOn(true)
	})
}

func TestRaceAReplacedOwnerSparesItsSuccessor(t *testing.T) {
	play(t, nil, func(s *scene) {
		if _, err := s.newBareCatalog().Cluster(t.Context()); err != nil {
			t.Error(err)
		}
		replaced, successor := s.player(), s.player()
		replaced.mustOpen(openOptions{generation: 1})
		replaced.before(raising, func() {
			successor.mustOpen(openOptions{generation: 2})
			successor.reopen()
			s.move()
		})
		s.wantKind(replaced.tryOpen(openOptions{generation: 1}), failure.ErrFenced)
		s.wantKind(replaced.tryOpen(openOptions{}), failure.ErrInvalid)
		successor.mustGoOn(true)
	})
}

func TestRaceAnOpenSparesANewLogOfTheSameName(t *testing.T) {
	play(t, nil, func(s *scene) {
		s.writer()
		p := s.player()
		p.before(raising, func() {
			if !s.player().delete(s.log) {
				t.Error("the log stays")
			}
			if _, err := s.newBareCatalog().Create(t.Context(), s.log.name, s.logOptions()); err != nil {
				t.Error(err)
			}
		})
		s.wantKind(p.tryOpen(openOptions{}), failure.ErrNotFound)
		if got := s.record().Epoch; got != 0 {
			t.Errorf("the new log is at epoch %d", got)
		}
	})
}

// recordingLoss is the last write of a discard's two opens.
const recordingLoss = 4

func TestRaceADiscardTakesOnlyWhatItHasSeen(t *testing.T) {
	last := protocol.Lost{From: 1, To: 1}
	for write := raising; write <= recordingLoss; write++ {
		for name, interfere := range map[string]func(s *scene, w *player) *player{
			"an append": func(_ *scene, w *player) *player {
				w.mustGoOn(true)
				return w
			},
			"a new writer": func(s *scene, _ *player) *player { return s.writer() },
			"a hold": func(s *scene, w *player) *player {
				s.hold()
				return w
			},
		} {
			play(t, nil, func(s *scene) {
				w, p := s.writer(), s.player()
				p.before(write, func() { w = interfere(s, w) })
				if err := p.discardEnd(last); err == nil || len(s.record().Lost) > 0 {
					t.Errorf("%s before write %d: got %v, and the lost ranges %v", name, write, err, s.record().Lost)
				}
				w.mustGoOn(true)
			})
		}
	}
}

func TestRaceADiscardSparesANewWriterWithinItsRange(t *testing.T) {
	for write := installing; write <= recordingLoss; write++ {
		play(t, nil, func(s *scene) {
			w, p := s.writer(), s.player()
			p.before(write, func() { w = s.writer() })
			s.wantKind(p.discardEnd(protocol.Lost{From: 1, To: 100}), failure.ErrFenced)
			w.mustGoOn(true)
		})
	}
}

func TestRaceADiscardEndsEvenAWriterThatKeepsComingBack(t *testing.T) {
	for _, returns := range []int{0, 1, 100} {
		play(t, nil, func(s *scene) {
			w, p := s.writer(), s.player()
			for i := range min(returns, 8) {
				p.before(installing*(i+1), func() { w.mustGoOn(true) })
			}
			if err := p.discardEnd(protocol.Lost{From: 1, To: 100}); err != nil {
				t.Errorf("after %d returns: %v", returns, err)
			}
			w.mustGoOn(false)
			if rec := s.record(); len(rec.Lost) != 1 || rec.History.Last().Epoch != rec.Epoch {
				t.Errorf("after %d returns, epoch %d has the history %v and the lost ranges %v", returns, rec.Epoch,
					rec.History, rec.Lost)
			}
		})
	}
}

func TestRaceADiscardsSuccessorSparesANewWriter(t *testing.T) {
	play(t, nil, func(s *scene) {
		w, p := s.writer(), s.player()
		p.after(recordingLoss, func() { w = s.writer() })
		if err := p.discardEnd(protocol.Lost{From: 1, To: 1}); err != nil {
			t.Error(err)
		}
		w.mustGoOn(true)
	})
}

const burying = 2 // a deletion's second write

func TestRaceADeletionSparesWhatItHasNotFenced(t *testing.T) {
	for name, interfere := range map[string]func(s *scene, w, deleter *player) *player{
		"a new writer": func(s *scene, w, deleter *player) *player {
			deleter.before(burying, func() { *w = *s.writer() })
			return w
		},
		"a new writer that reopens": func(s *scene, w, deleter *player) *player {
			deleter.before(burying, func() {
				*w = *s.writer()
				w.reopen()
			})
			return w
		},
		"a promise from a new disk": func(s *scene, w, deleter *player) *player {
			members := s.members(s.log)
			s.wipe(members[0])
			s.proc.sleep(5 * second)
			deleter.cutOff(members[1])
			return w
		},
		"a hold": func(s *scene, w, deleter *player) *player {
			deleter.before(burying, s.hold)
			return w
		},
		"no read quorum": func(s *scene, w, deleter *player) *player {
			deleter.cutOff(s.members(s.log)[1:]...)
			return w
		},
	} {
		play(t, nil, func(s *scene) {
			p := s.player()
			w := interfere(s, s.writer(), p)
			if err := p.deleteLog(takeover.Deletion{}); err == nil || s.record().State != meta.Live {
				t.Errorf("despite %s, the deletion returns %v, and the log is %s", name, err, s.record().State)
				return
			}
			w.mustGoOn(true)
		})
	}
}

func TestRaceAnUnchangedLogIsDeletedDespiteItsWritersReturn(t *testing.T) {
	unchanged := takeover.Deletion{Unchanged: true, Opened: 1}
	play(t, nil, func(s *scene) {
		w, p := s.writer(), s.player()
		p.before(burying, func() { w.mustGoOn(true) })
		if err := p.deleteLog(unchanged); err != nil {
			t.Error(err)
		}
		w.mustGoOn(false)
	})
	play(t, nil, func(s *scene) {
		w, p := s.writer(), s.player()
		p.before(raising, func() { w = s.writer() })
		s.wantKind(p.deleteLog(unchanged), failure.ErrFenced)
		w.mustGoOn(true)
	})
}

func TestOpensRescueALogAndChooseAgain(t *testing.T) {
	runWorld(t, rescueWorld, "Rescues", "Resumed", "Commits")
}

func TestDeletionsRaceWithWriters(t *testing.T) {
	runWorld(t, contestedDeletions, "LogsDeleted", "Reclaims")
}

// Two nodes have traded addresses, and the auditor has found only one of them again.
func TestTheAuditorAsksEachNodeAtItsNewAddress(t *testing.T) {
	play(t, func(p *params) { p.nodes, p.addresses, p.flushAge, p.segmentAge = 3, true, 0, 0 }, func(s *scene) {
		w := s.player()
		w.cutOff(s.nodes[1])
		w.mustOpen(openOptions{})
		w.mustGoOn(true)
		w.pump(s.now + second) // the watermark spreads

		auditor := s.player()
		auditor.cutOff(s.nodes[0])
		auditor.addressee(s.nodes[2].id)
		s.trade(s.nodes[1], s.nodes[2])
		s.proc.sleep(2 * second)
		auditor.readHot(1)
	})
}
