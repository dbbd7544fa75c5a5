package schedule

import (
	"bufio"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"
)

// A zoneCache loads zones from the host's database or the embedded one, whichever is newer.
type zoneCache struct {
	dirs  []string // possible locations of the host's database
	zones sync.Map // cachedZone by name
}

type cachedZone struct {
	zone   *time.Location
	source zoneSource
}

// A zoneSource identifies the state of the host's files, so that an update of the database takes
// effect without a restart. The zero value means that the host does not have the zone.
type zoneSource struct {
	dir            string
	zone, versions fileStamp
}

type fileStamp struct{ modified, size int64 }

// versionFile is the database's text form. Its first line is like "# version 2025b".
const versionFile = "tzdata.zi"

func stampOf(path string) (stamp fileStamp, ok bool) {
	info, err := os.Stat(path)
	if err != nil {
		return fileStamp{}, false
	}
	return fileStamp{info.ModTime().UnixNano(), info.Size()}, true
}

func (c *zoneCache) source(name string) zoneSource {
	for _, dir := range c.dirs {
		if dir == "" {
			continue
		}
		if zone, ok := stampOf(filepath.Join(dir, name)); ok {
			versions, _ := stampOf(filepath.Join(dir, versionFile))
			return zoneSource{dir, zone, versions}
		}
	}
	return zoneSource{}
}

func (c *zoneCache) load(name string) (*time.Location, bool) {
	// Only embedded names are valid. A name that only this host knows would stop working when
	// another node becomes the leader. This also keeps name from being an arbitrary path.
	db := embedded()
	data, ok := db.zones[name]
	if !ok {
		return nil, false
	}
	source := c.source(name)
	if cached, ok := c.zones.Load(name); ok && cached.(cachedZone).source == source {
		return cached.(cachedZone).zone, true
	}
	zone := hostZone(source.dir, name, db.version)
	if zone == nil {
		var err error
		if zone, err = time.LoadLocationFromTZData(name, data); err != nil {
			return nil, false
		}
	}
	c.zones.Store(name, cachedZone{zone, source})
	return zone, true
}

// hostZone loads a zone from dir. It returns nil if the file is unusable, or if the database is
// known to be older than minVersion.
func hostZone(dir, name, minVersion string) *time.Location {
	if dir == "" {
		return nil
	}
	// Versions are a year and a letter, so they sort as strings.
	if version := versionOf(filepath.Join(dir, versionFile)); version != "" && version < minVersion {
		return nil
	}
	data, err := os.ReadFile(filepath.Join(dir, name))
	if err != nil {
		return nil
	}
	zone, err := time.LoadLocationFromTZData(name, data)
	if err != nil {
		return nil
	}
	return zone
}

// versionOf returns the version in a tzdata.zi file, or "" if it is unknown.
func versionOf(path string) string {
	f, err := os.Open(path)
	if err != nil {
		return ""
	}
	defer f.Close()
	line, _ := bufio.NewReader(io.LimitReader(f, 128)).ReadString('\n') // a partial line is sufficient
	version, ok := strings.CutPrefix(strings.TrimSpace(line), "# version ")
	if !ok {
		return ""
	}
	return version
}
