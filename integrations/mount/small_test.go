package mount_test

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"syscall"
	"testing"
)

var smallFiles = flag.Int("small-files", 4000, "the number of files in TestManySmallFilesFit")

func TestManySmallFilesFit(t *testing.T) {
	const size = 300
	room := int64(*smallFiles) * 4096
	flags := []string{"--checkpoints", "--max-size", fmt.Sprint(room)}
	c, m := mounted(t, flags...)
	for i := range *smallFiles {
		check(t, os.WriteFile(m.Path(fmt.Sprint(i)), noise(uint64(i), size), 0o644))
	}
	wantError(t, "a file beyond the maximum", os.WriteFile(m.Path("more"), []byte{1}, 0o644), syscall.ENOSPC)
	check(t, os.Remove(m.Path("0")))
	await(t, "the room of a removed file", func() bool { return os.WriteFile(m.Path("more"), []byte{1}, 0o644) == nil })
	m.Checkpoint()
	for _, host := range []string{"the first host", "a new host"} {
		for i := 1; i < *smallFiles; i++ {
			wantContent(t, m.Path(fmt.Sprint(i)), noise(uint64(i), size))
		}
		s := m.Status()
		t.Logf("%s: %d files take %d bytes of the maximum size, and %d of the cache", host, *smallFiles, s.FileBytes,
			s.Stored.UsedBytes)
		if s.FileBytes != room || s.Stored.UsedBytes > room+128<<10 {
			t.Errorf("%s: they should take %d bytes", host, room)
		}
		if s.Stored.CachedBytes != s.FileBytes {
			t.Errorf("%s: all files were read, but only %d bytes count as cached", host, s.Stored.CachedBytes)
		}
		m.Stop()
		m = c.Mount("log", m.Dir, flags...)
	}
}

// The files need several times the cache, and grow and shrink through all sizes of places.
func TestSmallFilesShareASmallCache(t *testing.T) {
	c, m := mounted(t, "--checkpoints", "--cache-size", "2MiB")
	random := rand.New(rand.NewPCG(*seed, 0))
	model := map[string][]byte{}
	anySize := func() int { return random.IntN(4096 << random.IntN(6)) }
	for step := range 9000 {
		name := fmt.Sprint(random.IntN(900))
		content, exists := model[name]
		switch action := random.IntN(10); {
		case action == 0 && exists:
			check(t, os.Remove(m.Path(name)))
			delete(model, name)
		case action == 1 && exists:
			size := anySize()
			check(t, os.Truncate(m.Path(name), int64(size)))
			model[name] = append(content, make([]byte, size)...)[:size:size]
		case action < 6 && exists:
			wantContent(t, m.Path(name), content)
		default:
			offset := random.IntN(len(content) + 3000)
			data := noise(uint64(step), 1+anySize()/8)
			f, err := os.OpenFile(m.Path(name), os.O_WRONLY|os.O_CREATE, 0o644)
			check(t, err)
			_, err = f.WriteAt(data, int64(offset))
			check(t, err)
			check(t, f.Close())
			content = append(content, make([]byte, max(offset+len(data)-len(content), 0))...)
			copy(content[offset:], data)
			model[name] = content
		}
		switch step % 3000 {
		case 1500:
			m.MustRestart()
		case 2999:
			m.Stop()
			m = c.Mount("log", m.Dir)
		}
	}
	for name, content := range model {
		wantContent(t, m.Path(name), content)
	}
	if s := m.Status().Stored; s.UsedBytes > 4<<20 || s.CachedBytes > s.UsedBytes {
		t.Errorf("the cache has %d bytes of files in %d bytes", s.CachedBytes, s.UsedBytes)
	}
	for name := range model {
		check(t, os.Remove(m.Path(name)))
	}
	await(t, "an empty cache", func() bool { return m.Status().Stored.CachedBytes == 0 })
}
