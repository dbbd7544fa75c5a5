package schedule

import (
	"bufio"
	"bytes"
	"compress/gzip"
	_ "embed"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"time"
)

// packedZones is the time zone database for hosts that have none or an older one, at a seventh of
// the size of time/tzdata. For each distinct zone it has a line with the size and the names,
// followed by the data. The gzip comment is the version. zone_test.go explains how to update it.
//
//go:embed zones.gz
var packedZones []byte

type zoneDatabase struct {
	version string            // like "2025b"
	zones   map[string][]byte // TZif data by name
}

var embedded = sync.OnceValue(func() *zoneDatabase {
	db, err := unpackZones(packedZones)
	if err != nil {
		panic("embedded time zones: " + err.Error()) // a test verifies the data
	}
	return db
})

func unpackZones(packed []byte) (*zoneDatabase, error) {
	plain, err := gzip.NewReader(bytes.NewReader(packed))
	if err != nil {
		return nil, err
	}
	out := map[string][]byte{}
	reader := bufio.NewReader(plain)
	for {
		line, err := reader.ReadString('\n')
		if err == io.EOF && line == "" {
			return &zoneDatabase{version: plain.Comment, zones: out}, nil
		}
		if err != nil {
			return nil, err
		}
		var size int
		if _, err := fmt.Sscan(line, &size); err != nil {
			return nil, err
		}
		data := make([]byte, size)
		if _, err := io.ReadFull(reader, data); err != nil {
			return nil, err
		}
		for _, name := range strings.Fields(line)[1:] {
			out[name] = data
		}
	}
}

var loaded = zoneCache{dirs: []string{os.Getenv("ZONEINFO"), "/usr/share/zoneinfo", "/etc/zoneinfo"}}

// Zone returns the time zone with a name like Europe/Berlin; the empty name is UTC. ok is false if
// the name is unknown. Zone uses the host's time zone database, unless the embedded database is
// newer.
func Zone(name string) (zone *time.Location, ok bool) {
	if name == "" || name == "UTC" {
		return time.UTC, true
	}
	return loaded.load(name)
}

// ZoneNames returns the names of all time zones.
func ZoneNames() []string { return slices.Sorted(maps.Keys(embedded().zones)) }
