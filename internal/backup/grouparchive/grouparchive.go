// Package grouparchive stores the archives of several volumes in one file. The file is a single
// tar archive in several zstd frames, so that it can be read with standard tools:
//
//	group.json           the Index                          first frame
//	group/NAME/00000001  the archive of claim NAME, split   one frame for each other claim
//	group/NAME/00000002  into parts
//	volume.json, data/…  the archive of the main claim      the rest of the file
//
// An archive is split because a tar header states the size of an entry before its data. The
// package treats the archives as opaque, except that it reads volume.json to describe a file that
// holds a single volume.
package grouparchive

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"
)

const (
	indexFile  = "group.json"
	volumeFile = "volume.json"
	format     = 1
)

// ErrDamaged is wrapped by errors about a truncated or malformed file.
var ErrDamaged = errors.New("the backup is damaged")

// A Member describes one volume of a file. The JSON names are those of volume.json.
type Member struct {
	Claim   string    `json:"claim"` // namespace/name
	Volume  string    `json:"volume"`
	Moment  time.Time `json:"moment"`
	Size    string    `json:"size,omitempty"`    // the claim's storage request
	Remains string    `json:"remains,omitempty"` // set if the data was left behind by a failover
}

// Name returns the claim's name without its namespace.
func (m Member) Name() string {
	_, name, _ := strings.Cut(m.Claim, "/")
	return name
}

// An Index lists the volumes stored in a file.
type Index struct {
	Format int      `json:"format"`
	Main   Member   `json:"main"`
	Others []Member `json:"others"`
}

// Members returns the volumes in file order: the main one is last.
func (x *Index) Members() []Member {
	return append(x.Others[:len(x.Others):len(x.Others)], x.Main)
}

// Find returns the member with the given claim name. If there is none, it returns the main member
// and false.
func (x *Index) Find(name string) (Member, bool) {
	for _, m := range x.Members() {
		if m.Name() == name {
			return m, true
		}
	}
	return x.Main, false
}

func (x *Index) validate() error {
	if x.Format > format {
		return fmt.Errorf("the backup was written by a newer build: it has group format %d, but this build supports only %d", x.Format, format)
	}
	validName := regexp.MustCompile(`^[a-z0-9]([-.a-z0-9]{0,251}[a-z0-9])?$`)
	seen := map[string]bool{}
	for _, m := range x.Members() {
		if !validName.MatchString(m.Name()) || seen[m.Name()] {
			return fmt.Errorf("%w: %s lists an invalid or duplicate claim %.300q", ErrDamaged, indexFile, m.Claim)
		}
		seen[m.Name()] = true
	}
	return nil
}

func partName(m Member, number int) string { return fmt.Sprintf("group/%s/%08d", m.Name(), number) }
