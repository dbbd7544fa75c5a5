// Command filewriter is the container process of the benchmarks and lab tests that back up a busy
// volume. It fills an empty directory with files, and then changes them in turn until it is killed.
// Each write is durable before the next one starts. Once a second, it prints a line such as
//
//	write 1200, longest wait 3500 us
//
// If the directory already has files, it only checks that they are from one point in time, and
// prints the last write that they contain:
//
//	found write 1200
package main

import (
	"bytes"
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"time"
)

const (
	fileMB   = 10
	fileSize = fileMB * 1_000_000
	// Each page starts with a few random bytes. No two blocks are equal, but a backup needs little
	// room beside the volume's copies.
	pageSize    = 4000
	randomBytes = 64
	// slots is the number of places in each file that are overwritten.
	slots = 4
)

func main() {
	dir := flag.String("dir", "/data", "directory of the files")
	megabytes := flag.Int("mb", 100, "total size of the files")
	flag.Parse()

	set := fileSet{dir: *dir, count: max(*megabytes/fileMB, 1)}
	if err := set.run(); err != nil {
		fmt.Fprintln(os.Stderr, "filewriter:", err)
		os.Exit(1)
	}

	for { // an exit would restart the container
		time.Sleep(time.Hour)
	}
}

// A fileSet is a directory of files. Writes are numbered from 1, and each stores its number.
type fileSet struct {
	dir   string
	count int
}

func (s fileSet) run() error {
	entries, err := os.ReadDir(s.dir)
	if err != nil {
		return err
	}
	if len(entries) > 0 {
		last, err := s.check()
		if err == nil {
			fmt.Println("found write", last)
		}
		return err
	}

	if err := s.fill(); err != nil {
		return err
	}
	return s.keepWriting()
}

func (s fileSet) path(file int) string { return filepath.Join(s.dir, strconv.Itoa(file)) }

// locate returns the place of a write.
func (s fileSet) locate(write int) (file, slot int) {
	return (write - 1) % s.count, (write - 1) / s.count % slots
}

func slotOffset(slot int) int { return slot * (fileSize / slots) }

// generate stores a file's content before the first write in data. Its slots are zero.
func generate(file int, data []byte) {
	var seed [32]byte
	binary.LittleEndian.PutUint64(seed[:], uint64(file))
	random := rand.NewChaCha8(seed)

	page := bytes.Repeat([]byte{'x'}, pageSize)
	for offset := 0; offset < len(data); offset += pageSize {
		_, _ = random.Read(page[:randomBytes]) // never fails
		copy(data[offset:], page)
	}
	for slot := range slots {
		binary.LittleEndian.PutUint64(data[slotOffset(slot):], 0)
	}
}

func (s fileSet) fill() error {
	data := make([]byte, fileSize)
	for file := range s.count {
		generate(file, data)
		if err := writeDurably(s.path(file), data, 0); err != nil {
			return err
		}
	}
	return nil
}

func writeDurably(path string, data []byte, offset int) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(data, int64(offset))
	return errors.Join(err, f.Sync(), f.Close())
}

func (s fileSet) write(number int) error {
	file, slot := s.locate(number)
	return writeDurably(s.path(file), binary.LittleEndian.AppendUint64(nil, uint64(number)), slotOffset(slot))
}

// keepWriting measures the time from the end of one write to the end of the next, so that a wait
// also counts if the process is frozen between them.
func (s fileSet) keepWriting() error {
	var longest time.Duration
	previous := time.Now()
	printed := previous
	for number := 1; ; number++ {
		time.Sleep(time.Millisecond)
		if err := s.write(number); err != nil {
			return err
		}

		now := time.Now()
		longest = max(longest, now.Sub(previous))
		previous = now
		if now.Sub(printed) >= time.Second {
			fmt.Printf("write %d, longest wait %d us\n", number, longest.Microseconds())
			printed = now
			longest = 0
		}
	}
}

// check returns the last write in the files. It fails unless they have exactly the content that
// they had after that write.
func (s fileSet) check() (last int, err error) {
	stored := make([][slots]int, s.count)
	want := make([]byte, fileSize)
	for file := range s.count {
		data, err := os.ReadFile(s.path(file))
		if err != nil {
			return 0, err
		}
		if len(data) != fileSize {
			return 0, fmt.Errorf("file %d has %d bytes, want %d", file, len(data), fileSize)
		}

		for slot := range slots {
			place := data[slotOffset(slot):][:8]
			stored[file][slot] = int(binary.LittleEndian.Uint64(place))
			last = max(last, stored[file][slot])
			clear(place)
		}

		generate(file, want)
		if !bytes.Equal(data, want) {
			return 0, fmt.Errorf("file %d is corrupt", file)
		}
	}

	expected := make([][slots]int, s.count)
	for number := max(1, last-s.count*slots+1); number <= last; number++ {
		file, slot := s.locate(number)
		expected[file][slot] = number
	}
	for file := range s.count {
		if stored[file] != expected[file] {
			return 0, fmt.Errorf("file %d has the writes %v, but had %v after write %d", file, stored[file], expected[file], last)
		}
	}
	return last, nil
}
