package timed_test

import (
	"errors"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/slowlock"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/own"
)

func TestHomeFollowsSwitchesButNoWriterDoes(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		east, west := eastAndWest(t)
		ctx := cluster.Patient(t)
		client := east.Client(cluster.Listing(east.Listed("east"), west.Listed("west")))
		east.Create(client, "log", btrlog.LogOptions{})
		for _, move := range [][2]*region{{east, west}, {west, east}} {
			former := wantHome(t, client, "log", move[0])
			w := east.Writer(client, "log")
			last := cluster.Fill(t, w, 3)
			move[0].switchTo(move[1])
			cluster.Must(t, former.AwaitMove(ctx))
			lsn, err := w.Append(ctx, []byte("late"))
			wantError(t, errors.Join(err, w.Sync(ctx, lsn)), btrlog.ErrFenced, "")
			_, err = former.Create(ctx, "stranded", btrlog.LogOptions{})
			wantError(t, err, btrlog.ErrReadOnly, "it belongs beside log log")
			cluster.Check(t, east.Reader(client, "log"), 1, last)
		}
	})
}

func TestHomeIsTheHighestTermAndNeverGoesBack(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		east, west := eastAndWest(t)
		east.fill("log")
		east.copyTo(west)
		west.promote() // the east stays writable, because no mirror seals it
		client := listing(east, west)
		wantHome(t, client, "log", west)
		west.path.muted.Store(true)
		_, err := client.OpenWriter(cluster.Patient(t), "log", btrlog.WriterOptions{})
		wantError(t, err, btrlog.ErrUnavailable, "cluster east is only its former home")
		// A client that has never heard the west is inside the cut.
		wantHome(t, listing(east, west), "log", east)
	})
}

func TestHomeIsNotBelowTheTermOfACopy(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		regions := newRegions(t, "east", "west", "north")
		east, west, north := regions[0], regions[1], regions[2]
		east.fill("log")
		east.copyTo(west)
		west.promote()
		west.switchTo(north)
		ctx := cluster.Patient(t)
		_, err := listing(east, west).Home(ctx, "log")
		wantError(t, err, btrlog.ErrInvalid, "this client does not list that cluster")
		client := listing(east, west, north)
		wantHome(t, client, "log", north)
		north.path.muted.Store(true)
		_, err = listing(east, west, north).Home(ctx, "log")
		wantError(t, err, btrlog.ErrUnavailable, "cluster west is not its home; cluster north")
	})
}

func TestHomeIsNowhereDuringASwitch(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		east, west := eastAndWest(t)
		east.fill("log")
		west.fill("other")
		east.copyTo(west)
		ctx := cluster.Patient(t)
		log, err := east.Catalog().Load(ctx, "log")
		cluster.Must(t, err)
		record, err := west.Catalog().LoadCluster(ctx)
		cluster.Must(t, err)
		id := btrlog.LogID(record.ID).String()
		sealed := meta.Role{Kind: meta.Sealed, Term: log.Record.Role.Term + 1, Cluster: id}
		_, err = east.Catalog().SetRole(ctx, &log.Record, sealed, false)
		cluster.Must(t, err)
		_, err = listing(east, west).Home(ctx, "log")
		wantError(t, err, btrlog.ErrUnavailable, "its home west has not opened it")
	})
}

func TestHomeRefusesTwoLogsOfOneName(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		east, west := eastAndWest(t)
		east.fill("log")
		west.fill("log")
		_, err := listing(east, west).OpenWriter(cluster.Patient(t), "log", btrlog.WriterOptions{})
		wantError(t, err, btrlog.ErrInvalid, "east and west have different logs of that name")
	})
}

func TestHomeIgnoresTheCopyOfADeletedLog(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		east, west := eastAndWest(t)
		east.fill("log")
		east.copyTo(west)
		client := listing(east, west)
		ctx := cluster.Patient(t)
		cluster.Must(t, client.Delete(ctx, "log"))
		_, err := client.Info(ctx, "log")
		wantError(t, err, btrlog.ErrNotFound, "")
		east.Create(client, "log", btrlog.LogOptions{})
		wantHome(t, client, "log", east)
	})
}

func TestHomeOfANewLogIsBesideTheOthers(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		east, west := eastAndWest(t)
		east.fill("first")
		east.switchTo(west)
		client := listing(east, west)
		east.Create(client, "second", btrlog.LogOptions{})
		east.fill("stranger")
		home := wantHome(t, client, "first", west)
		east.Create(client, "third", btrlog.LogOptions{})
		if east.has("second") || east.has("third") {
			t.Fatal("a new log is in the former home")
		}
		_, err := home.Create(cluster.Patient(t), "stranger", btrlog.LogOptions{})
		wantError(t, err, btrlog.ErrExists, "cluster east has a log of that name")

		var names []string
		for log, err := range client.Logs(cluster.Patient(t), "") {
			cluster.Must(t, errors.Join(err, log.CheckWritable()))
			names = append(names, log.Name)
		}
		if !slices.Equal(names, []string{"first", "second", "stranger", "third"}) {
			t.Fatalf("the list is %q", names)
		}
	})
}

func TestHomeOfANewLogNeedsAllClustersOrAPromotion(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		east, west := eastAndWest(t)
		east.fill("log")
		east.copyTo(west)
		client := listing(east, west)
		ctx := cluster.Patient(t)
		wantHome(t, client, "log", east) // this waits until both are connected
		west.path.muted.Store(true)
		began := time.Now()
		home := wantHome(t, client, "log", east)
		if slowlock.LetsTimePass && time.Since(began) > 2*time.Second {
			t.Fatalf("the search has waited for %v", time.Since(began))
		}
		// The east has its log from a switch, which is no promotion.
		for _, c := range []*btrlog.Client{client, home} {
			_, err := c.Create(ctx, "new", btrlog.LogOptions{})
			wantError(t, err, btrlog.ErrUnavailable, "a silent one may")
		}

		west.path.muted.Store(false)
		east.die()
		_, err := client.Create(ctx, "new", btrlog.LogOptions{})
		wantError(t, err, btrlog.ErrUnavailable, "a silent one may")
		west.promote()
		west.Create(client, "new", btrlog.LogOptions{})
		west.Create(wantHome(t, client, "log", west), "newer", btrlog.LogOptions{})
		if !west.has("new") || !west.has("newer") {
			t.Fatal("the west lacks a new log")
		}
	})
}

func TestHomeIsFoundInAClusterThatWasDeadAtFirst(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		east, west := eastAndWest(t)
		west.fill("log")
		west.die()
		client := east.Client(cluster.Listing(east.Listed("east"), west.Listed("west")))
		_, err := client.Info(cluster.Patient(t), "log")
		wantError(t, err, btrlog.ErrUnavailable, "cluster west")
		for _, name := range cluster.Three {
			west.Start(name)
		}
		wait.For(t, "the client to reach the west", func() bool {
			_, err := client.Info(t.Context(), "log")
			return err == nil
		})
	})
}

func TestHomeNeedsASoundList(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		a := btrlog.Cluster{Name: "a", Store: cluster.New(t).Store}
		b := btrlog.Cluster{Name: "b", Store: a.Store}
		lost := btrlog.Cluster{Name: "b", Store: a.Store, Credentials: btrlog.Credentials{Dir: t.TempDir()}}
		for text, cfg := range map[string]btrlog.Config{
			"only in its entries": {Clusters: []btrlog.Cluster{a, b}, Root: "root"},
			"listed twice":        {Clusters: []btrlog.Cluster{a, a}},
			"needs a Name":        {Clusters: []btrlog.Cluster{a, {Store: a.Store}}},
			"cluster b: 0 of":     {Clusters: []btrlog.Cluster{a, {Name: "b"}}},
			"ca.crt":              {Clusters: []btrlog.Cluster{a, lost}},
		} {
			_, err := btrlog.Connect(t.Context(), cfg)
			wantError(t, err, btrlog.ErrInvalid, text)
		}
		empty := btrlog.Config{Clusters: []btrlog.Cluster{a, b}, Logger: cluster.Logger(t)}
		_, err := btrlog.Connect(t.Context(), empty)
		wantError(t, err, btrlog.ErrUnavailable, "no cluster has answered")
	})
}

// A method that is added later and forgets the list would meet a nil pointer.
func TestHomeIsChosenOrRefusedByEveryMethod(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		east, west := eastAndWest(t)
		client := listing(east, west)
		arguments := []any{cluster.Patient(t), "missing", btrlog.LogInfo{Name: "missing", ID: 1}}
		for i := range reflect.TypeOf(client).NumMethod() {
			if reflect.TypeOf(client).Method(i).Name != "Close" {
				callWith(reflect.ValueOf(client).Method(i), arguments)
			}
		}
		store, _ := client.ObjectStore()
		_, err := store.Head(t.Context(), "cluster.json")
		wantError(t, err, objstore.ErrInvalid, "Client.Home")
		cluster.Must(t, client.Close())
		_, err = client.Info(t.Context(), "missing")
		wantError(t, err, btrlog.ErrClosed, "")
	})
}

// callWith passes each parameter the argument of its type, or else its zero value.
func callWith(method reflect.Value, arguments []any) {
	in := make([]reflect.Value, method.Type().NumIn())
	for i := range in {
		in[i] = reflect.Zero(method.Type().In(i))
		for _, argument := range arguments {
			if reflect.TypeOf(argument).AssignableTo(method.Type().In(i)) {
				in[i] = reflect.ValueOf(argument)
			}
		}
	}
	method.Call(in)
}

func TestHomeIsNeverTheCopyOfADeletedLog(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		east, west := eastAndWest(t)
		west.fill("log")
		west.copyTo(east)
		client := listing(east, west)
		ctx := cluster.Patient(t)
		cluster.Must(t, client.Delete(ctx, "log"))
		wantError(t, client.Delete(ctx, "log"), btrlog.ErrNotFound, "")
		_, err := client.OpenReader(ctx, "log")
		wantError(t, err, btrlog.ErrNotFound, "")

		// A new log would belong beside this one, where the copy keeps the name.
		east.fill("other")
		wantHome(t, client, "other", east)
		_, err = client.OpenReader(ctx, "log")
		wantError(t, err, btrlog.ErrNotFound, "a leftover keeps its name in cluster east")
		_, err = client.Create(ctx, "log", btrlog.LogOptions{})
		wantError(t, err, btrlog.ErrExists, "a leftover keeps its name in cluster east")
	})
}

func TestADeletionOutranksTheFormerHome(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		east, west := eastAndWest(t)
		east.fill("log")
		east.copyTo(west)
		client := listing(east, west)
		former := wantHome(t, client, "log", east)
		west.promote() // the east stays writable, because no mirror seals it
		ctx := cluster.Patient(t)
		cluster.Must(t, listing(east, west).Delete(ctx, "log"))

		cluster.Must(t, former.AwaitMove(ctx))
		_, err := client.Info(ctx, "log")
		wantError(t, err, btrlog.ErrNotFound, "")
		for log, err := range client.Logs(ctx, "log") {
			t.Errorf("the list has %s: %v", log.Name, err)
		}
		west.path.muted.Store(true)
		_, err = client.Info(ctx, "log")
		wantError(t, err, btrlog.ErrUnavailable, "cluster east is only its former home")
		west.path.muted.Store(false)

		// The marker keeps the term when the tombstone is replaced.
		west.fill("log")
		wantHome(t, listing(east, west), "log", west)
		cluster.Must(t, listing(east, west).Delete(ctx, "log"))
		_, err = listing(east, west).Info(ctx, "log")
		wantError(t, err, btrlog.ErrNotFound, "")
	})
}

func TestAStandbyOnACopyTakesOverOnlyAfterAPromotion(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		east, west := eastAndWest(t)
		east.fill("log")
		east.copyTo(west)
		former := wantHome(t, listing(east, west), "log", east)

		ctx := t.Context()
		cfg := own.Config{Log: "log", Mark: btrlog.Mark{Kind: "shop"}, OnCopy: true, Logger: cluster.Logger(t)}
		won := make(chan error, 1)
		go func() {
			log, err := own.StandBy(ctx, west.Client(), cfg)
			if err == nil {
				err = log.Close(ctx)
			}
			won <- err
		}()
		select {
		case err := <-won:
			t.Fatalf("the standby has not waited: %v", err)
		case <-time.After(time.Minute):
		}

		west.promote()
		select {
		case err := <-won:
			cluster.Must(t, err)
		case <-time.After(2 * own.DefaultTakeoverAfter):
			t.Fatal("the standby does not take over")
		}
		wantError(t, own.AwaitLoss(cluster.Patient(t), former, "log"), btrlog.ErrFenced, "its home is cluster west")
	})
}
