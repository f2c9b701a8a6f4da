package world

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
)

const (
	generatedSteps = 30
	// smallPacks makes a round or a merge write several packs, as it does with much more data.
	smallPacks = "--pack-bytes=200"
)

// Options says what a seed may generate.
type Options struct {
	// Unmended adds the features with known faults.
	Unmended bool
	// With names features that every script has. Their worlds then have few others.
	With []string
	// Setup, if not empty, has the flags of the step "world", which the seed then does not choose.
	Setup string
}

// Check returns an error if the options name a feature that does not exist.
func (o Options) Check() error {
	var known []string
	for _, f := range features() {
		known = append(known, f.name)
	}
	for _, name := range o.With {
		if !slices.Contains(known, name) {
			return fmt.Errorf("there is no feature %q; there are %s", name, strings.Join(known, ", "))
		}
	}
	return nil
}

func (o Options) wants(f feature) bool { return slices.Contains(o.With, f.name) }

// dice makes the choices of one script.
type dice struct {
	*rand.Rand
	setup    setup
	logs     []string
	patterns []string
	// inMemory means that some logs have memory durability.
	inMemory bool
}

func (d *dice) oneIn(n int) bool { return d.IntN(n) == 0 }

func (d *dice) pick(choices ...string) string { return choices[d.IntN(len(choices))] }

// maybe returns the text half of the time.
func (d *dice) maybe(text string) string { return d.pick("", text) }

// seldom returns the text one time in six.
func (d *dice) seldom(text string) string { return d.pick("", "", "", "", "", text) }

func (d *dice) log() string { return d.pick(d.logs...) }

// someLogs returns what a command takes to choose logs. Without a word, it takes all.
func (d *dice) someLogs() string {
	if len(d.patterns) > 0 && d.oneIn(2) {
		return d.pick(d.patterns...)
	}
	return d.maybe(d.maybe(d.log()))
}

// region prefers the first, in which the logs begin.
func (d *dice) region() string {
	if d.oneIn(3) {
		return regionNames[0]
	}
	return regionNames[d.IntN(d.setup.regions)]
}

func (d *dice) otherRegion(than string) string {
	others := slices.DeleteFunc(slices.Clone(regionNames[:d.setup.regions]), func(r string) bool { return r == than })
	return d.pick(others...)
}

func (d *dice) node() string { return nodeName(d.region(), d.IntN(d.setup.nodes)) }

// lsn returns one that a log is likely to have.
func (d *dice) lsn() int { return 1 + d.IntN(1<<d.IntN(6)) }

func words(parts ...any) string { return strings.Join(strings.Fields(fmt.Sprintln(parts...)), " ") }

func flag(name string, value any) string { return fmt.Sprintf("--%s=%v", name, value) }

// Generate returns the script of a seed. Each seed uses only a few features, and a part of their
// steps, so that those meet often.
func Generate(seed uint64, o Options) Script {
	d := &dice{Rand: rand.New(rand.NewPCG(seed, 0))}
	d.logs = strings.Fields(d.pick("a", "a b", "a b c", "a b c"))
	script := Script{d.world(o)}
	chosen := d.features(o)
	d.inMemory = slices.ContainsFunc(chosen, func(f feature) bool { return f.name == "memory" })
	for _, f := range chosen {
		if f.prologue != nil {
			script = append(script, f.prologue(d)...)
		}
	}

	for _, f := range chosen {
		d.logs = append(d.logs, f.logs...)
		d.patterns = append(d.patterns, f.patterns...)
	}

	steps := d.steps(chosen)
	for _, f := range chosen {
		if f.runbook != nil {
			steps = d.interleave(steps, f.runbook(d))
		}
	}
	return append(script, strings.Split(strings.Join(steps, "\n"), "\n")...)
}

func (d *dice) steps(chosen []feature) (steps []string) {
	makers, probes := d.makers(chosen)
	for len(steps) < generatedSteps {
		m := makers[d.IntN(len(makers))]
		switch {
		case !d.oneIn(5):
			steps = append(steps, m.make())
		case m.isFault && d.oneIn(2):
			steps = append(steps, d.forEachNode(m.make())...)
		default:
			steps = append(steps, d.forEachLog(m.make())...)
		}

		// A fault matters only if somebody works while it lasts, or just after its end.
		for m.isFault && d.oneIn(2) {
			probe := probes[d.IntN(len(probes))].make()
			if d.oneIn(3) {
				steps = append(steps, probe)
			} else {
				steps = append(steps, d.forEachLog(probe)...)
			}
		}
	}
	return steps
}

// interleave puts more steps at random places among the others, and keeps the order of both.
func (d *dice) interleave(steps, more []string) []string {
	places := make([]int, len(more))
	for i := range places {
		places[i] = d.IntN(len(steps) + 1)
	}
	slices.Sort(places)
	for i, step := range slices.Backward(more) {
		steps = slices.Insert(steps, places[i], step)
	}
	return steps
}

// forEachLog repeats a step for all names, as a user's loop does.
func (d *dice) forEachLog(step string) []string { return forEach(step, d.logs) }

// forEachNode repeats a fault for all nodes of the first region, as a bad batch of disks would.
func (d *dice) forEachNode(step string) []string {
	var nodes []string
	for i := range d.setup.nodes {
		nodes = append(nodes, nodeName(regionNames[0], i))
	}
	return forEach(step, nodes)
}

// forEach returns a step for each of some names, if it has one of them.
func forEach(step string, names []string) (steps []string) {
	parts := strings.Fields(step)
	i := slices.IndexFunc(parts, func(word string) bool { return slices.Contains(names, word) })
	if i < 0 {
		return []string{step}
	}
	for _, name := range names {
		parts[i] = name
		steps = append(steps, strings.Join(parts, " "))
	}
	return steps
}

// world chooses the setup, and returns its step.
func (d *dice) world(o Options) string {
	if o.Setup != "" {
		step := words("world", flag("luck", d.IntN(100)), o.Setup)
		d.setup = parseSetup(parseLine(step))
		return step
	}
	for {
		step := words("world", flag("regions", d.regions()),
			flag("nodes", d.pick("3", "3", "4", "5")), d.maybe("--disks=2"), d.seldom("--max-logs=4"),
			flag("latency", d.pick("1ms", "30ms", "100ms")), d.seldom("--secure"), flag("luck", d.IntN(100)))
		if parseSetup(parseLine(step)).luck%3 == 0 {
			step = words(step, smallPacks)
		}
		if s := parseSetup(parseLine(step)); s.regions > 1 && s.luck%4 < 2 {
			step = words(step, flag("clocks", []string{"4m", "-4m"}[s.luck%4]))
		}
		d.setup = parseSetup(parseLine(step))
		unfit := func(f feature) bool { return o.wants(f) && f.fits != nil && !f.fits(d.setup) }
		if !slices.ContainsFunc(features(), unfit) && d.setup.regions*d.setup.nodes <= 9 {
			return step
		}
	}
}

// regions seldom returns more than one, because each makes a run slower.
func (d *dice) regions() string { return cmp.Or(d.seldom(d.pick("2", "2", "2", "3")), "1") }

func (d *dice) features(o Options) (chosen []feature) {
	for _, f := range features() {
		switch {
		case o.wants(f):
		case f.fits != nil && !f.fits(d.setup), f.unmended && !o.Unmended, f.onRequest:
			continue
		case f.name == "writers", f.name == "mirror":
		case (len(o.With) > 0 || f.rare) && !d.oneIn(4):
			continue
		case f.fits != nil && !f.rare && d.oneIn(2): // few worlds fit it, so those should use it
		case !d.oneIn(4):
			continue
		}
		chosen = append(chosen, f)
	}
	return chosen
}

// maker makes one kind of step.
type maker struct {
	make    func() string
	isFault bool
}

// makers returns the steps of a script, and those of them that put users to work. Each appears as
// often as its weight says.
func (d *dice) makers(chosen []feature) (makers, probes []maker) {
	weighted := func(m maker) []maker { return slices.Repeat([]maker{m}, []int{0, 1, 1, 3}[d.IntN(4)]) }
	appends := maker{make: func() string { return words("append", d.appendStep()) }}
	makers = []maker{appends}
	probes = []maker{appends}
	overlap := d.oneIn(2)
	if overlap {
		makers = append(makers, maker{make: func() string { return "resume" }})
	}

	for _, f := range chosen {
		for _, a := range f.actions {
			if a.generate == nil {
				continue
			}
			m := maker{make: func() string { return words(a.name, a.generate(d)) }, isFault: f.faults}
			makers = append(makers, weighted(m)...)
			if a.probes {
				probes = append(probes, m)
			}
		}
		if f.snag != nil && overlap {
			makers = append(makers, weighted(maker{make: func() string { return f.snag(d) }, isFault: true})...)
		}
		for _, c := range f.commands {
			if c.generate != nil {
				makers = append(makers, weighted(maker{make: func() string { return d.commandLine(c, overlap) }})...)
			}
		}
	}
	return makers, probes
}

func (d *dice) commandLine(c command, overlap bool) string {
	region := d.region()
	text := words("btrlog", c.path, c.generate(d), flag("store", storeURL(region)))
	if c.acrossRegions {
		text = words(text, flag("to-store", storeURL(d.otherRegion(region))))
	}

	// Short commands have a dozen moments, and long ones hundreds.
	moment := 1 + d.IntN(8<<d.IntN(5))
	switch {
	case d.setup.secure && d.oneIn(4):
		return words("as", d.pick("read", "append", "create", "trim", "delete", tenant), text)
	case d.oneIn(10):
		return words(d.pick(string(failing), string(refusing)), moment, text)
	case !overlap || d.oneIn(2):
		return text
	}
	return words(d.pick("aside", words("pause", moment), words("pause", moment), words("kill", moment)), text)
}
