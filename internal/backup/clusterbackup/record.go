// Package clusterbackup owns the layout of a cluster backup in a directory or a bucket. It writes,
// lists, opens, verifies and prunes backups, for the command line and for the leader's schedules.
// The agent decides what a backup contains and how it is restored.
//
// Each backup is a directory named by its ID:
//
//	backup.json             the Record; written last, so it marks the backup as finished
//	key.txt.age             the backup key, encrypted for the user's passphrase or recipients
//	contents.json.age       the Contents
//	objects.json.age        a Kubernetes List
//	packs.txt               the packs that the backup needs
//	image-N.list.zst.age    the ranges of packs that make up an OCI image layout
//	volumes-N.list.zst.age  the same for the claims of one consistency group
//	path-N.list.zst.age     the same for a host path
//	running                 exists while the backup is being written
//
// The backup key is an age identity, and all other files ending in .age are encrypted for it. A
// passphrase therefore costs one scrypt run, however many files there are.
//
// Data is stored as blocks, in packs that backups share (see pack.go). Releases up to 0.7.0 also wrote
// full backups, which can still be read. They have no packs, and these files instead of the lists:
//
//	image-N.tar.age
//	volumes-N.tar.zst.age
//
// A backup without a record is unfinished: it was interrupted or is still running, and cannot be
// read. An incomplete backup is finished and can be restored, but lacks data that the cluster could
// not read.
package clusterbackup

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"
)

const (
	recordFile   = "backup.json"
	keyFile      = "key.txt.age"
	contentsFile = "contents.json.age"
	objectsFile  = "objects.json.age"
	packsFile    = "packs.txt"
	runningFile  = "running"

	idTime = "2006-01-02T150405Z" // the layout of the time in an ID

	// These are the versions of the layout. Readers refuse a newer one than formatPaths. Format 1 is that
	// of the full backups of releases up to 0.7.0.
	formatIncremental = 2
	// formatIncomplete has the layout of formatIncremental. Release 0.4.0 would otherwise restore
	// such a backup as a complete one. It deletes no packs while a backup has an unknown format.
	formatIncomplete = 3
	// formatPaths has or lacks host paths, which release 0.7.0 would ignore. It may be incomplete.
	formatPaths = 4

	// maxMetadata bounds the record, the key and the contents, which are read into memory.
	maxMetadata = 32 << 20
)

var (
	idPattern     = regexp.MustCompile(`^\d{4}-\d\d-\d\dT\d{6}Z-[0-9a-f]{6}$`)
	filePattern   = regexp.MustCompile(`^[a-z][a-z0-9.-]*$`)
	sha256Pattern = regexp.MustCompile(`^[0-9a-f]{64}$`)
)

// IsID reports whether a name has the form of a backup ID.
func IsID(name string) bool { return idPattern.MatchString(name) }

// TimeOf returns the time at which the backup with an ID started, to the second.
func TimeOf(id string) (time.Time, error) {
	return time.Parse(idTime, id[:min(len(id), len(idTime))])
}

// newID returns a backup ID. A suffix keeps backups that start in the same second from colliding.
// The suffix is random for manual backups. All backups of one schedule have the same suffix, so
// that Reclaim can recognize them.
func newID(key Key, opt Options) string {
	now := opt.Time
	var suffix [3]byte
	_, _ = rand.Read(suffix[:]) // never fails
	if opt.Schedule != "" {
		sum := sha256.Sum256([]byte(opt.Schedule + "/" + key.Recipient))
		suffix = [3]byte(sum[:3])
	}
	return fmt.Sprintf("%s-%x", now.UTC().Format(idTime), suffix)
}

// A Record is the only file of a backup that is not encrypted. It holds the information that is
// needed to list backups, apply retention and verify checksums.
type Record struct {
	Format    int       `json:"format"`
	ID        string    `json:"id"`
	Time      time.Time `json:"time"` // when the backup started
	Cluster   string    `json:"cluster"`
	Namespace string    `json:"namespace,omitempty"` // empty: the whole cluster
	Schedule  string    `json:"schedule,omitempty"`  // name of the schedule; empty: created by a user
	Files     []File    `json:"files"`
	Packs     *Packs    `json:"packs,omitempty"` // nil unless the backup is incremental
	// DataOnly means that the backup has no objects, so it is not a cluster backup.
	DataOnly bool              `json:"dataOnly,omitempty"`
	Labels   map[string]string `json:"labels,omitempty"` // see Options

	// These fields list the hashes of claims; see HashClaim. Only the Contents have the names. The
	// lists are nil in a backup of release 0.4.0 or earlier.

	Claims []string `json:"claims,omitzero"` // those whose data the backup has
	// Missing has the claims whose data could not be saved. The backup is then incomplete.
	Missing []string `json:"missing,omitempty"`
	// Unfrozen has those among Claims whose files were read while their Pods could change them.
	Unfrozen []string `json:"unfrozen,omitempty"`
	// DamagedData identifies what was already damaged on the volumes, so that retention can keep the last
	// intact copy of each file. See DamagedClaim.
	DamagedData []string `json:"damagedData,omitempty"`

	// RestoredFrom has the IDs of the clusters from whose backups Cluster had been restored.
	RestoredFrom []string `json:"restoredFrom,omitempty"`

	// MissingImages is the number of pushed images that could not be saved. The backup is then
	// incomplete. Only the Contents have their names.
	MissingImages int `json:"missingImages,omitempty"`
	// MissingImageHashes identifies those images, so that retention can keep the last copy of each.
	MissingImageHashes []string `json:"missingImageHashes,omitempty"`

	// Paths and MissingPaths are like Claims and Missing, for host paths; see HashPath.
	Paths        []string `json:"paths,omitempty"`
	MissingPaths []string `json:"missingPaths,omitempty"`
	Projects     Projects `json:"projects,omitzero"`
}

// Incomplete reports whether the backup lacks the data of a claim, a host path or a pushed image.
func (r *Record) Incomplete() bool { return len(r.Missing)+len(r.MissingPaths)+r.MissingImages > 0 }

// Packs summarizes the packs that an incremental backup needs.
type Packs struct {
	Set   string `json:"set"`
	Count int    `json:"count"`
	Size  int64  `json:"size"`  // in bytes
	Added int64  `json:"added"` // the bytes that the backup wrote to the set
}

// A File is an encrypted file of a backup, as stored.
type File struct {
	Name   string `json:"name"`
	Size   int64  `json:"size"`
	SHA256 string `json:"sha256"`
}

// Size returns the size in bytes of all files that the backup needs, including shared ones.
func (r *Record) Size() int64 {
	if r.Packs == nil {
		return r.ownSize()
	}
	return r.ownSize() + r.Packs.Size
}

// Added returns the number of bytes that the backup added to the store.
func (r *Record) Added() int64 {
	if r.Packs == nil {
		return r.ownSize()
	}
	return r.ownSize() + r.Packs.Added
}

func (r *Record) ownSize() (total int64) {
	for _, f := range r.Files {
		total += f.Size
	}
	return total
}

func (r *Record) file(name string) (File, bool) {
	i := slices.IndexFunc(r.Files, func(f File) bool { return f.Name == name })
	if i < 0 {
		return File{}, false
	}
	return r.Files[i], true
}

var errNewerFormat = errors.New("upgrade skein")

func parseRecord(id string, data []byte) (*Record, error) {
	var r Record
	if err := json.Unmarshal(data, &r); err != nil {
		return nil, damaged(id, "%s is not valid JSON", recordFile)
	}
	if r.Format > formatPaths {
		return nil, fmt.Errorf("backup %s has format %d, but this build supports only formats up to %d; %w", id, r.Format, formatPaths, errNewerFormat)
	}
	required := []string{keyFile, contentsFile}
	incremental := r.Format >= formatIncremental
	if incremental {
		required = append(required, packsFile)
	}
	if (r.Packs != nil) != incremental || r.Packs != nil && !setPattern.MatchString(r.Packs.Set) {
		return nil, damaged(id, "%s names no valid set of packs", recordFile)
	}
	if r.ID != id {
		return nil, damaged(id, "%s belongs to backup %.40q", recordFile, r.ID)
	}
	for _, f := range r.Files {
		if !filePattern.MatchString(f.Name) || f.Size < 0 || !sha256Pattern.MatchString(f.SHA256) {
			return nil, damaged(id, "%s has an invalid entry for %.40q", recordFile, f.Name)
		}
	}
	for _, name := range required {
		if f, ok := r.file(name); !ok || f.Size > maxMetadata {
			return nil, damaged(id, "%s has no valid entry for %s", recordFile, name)
		}
	}
	if err := r.checkSummary(); err != nil {
		return nil, damaged(id, "%s %v", recordFile, err)
	}
	return &r, nil
}

// Contents lists the parts of a backup with their checksums. Because it is encrypted, those
// checksums authenticate the parts.
type Contents struct {
	ID        string   `json:"id"`
	Namespace string   `json:"namespace,omitempty"`
	Version   string   `json:"version"` // version of the agent that exported the data
	Parts     []Part   `json:"parts"`
	Warnings  []string `json:"warnings,omitempty"` // descriptions of data missing from the backup
	BlockKey  []byte   `json:"blockKey,omitempty"` // the blocks.Key of an incremental backup
	// Missing is like Record.Missing, but authenticated, and with the causes.
	Missing []MissingData `json:"missing,omitempty"`
	// HostPaths describes each directory on a host that Pods write to, and that is not saved.
	HostPaths []string `json:"hostPaths,omitempty"`

	MissingImages []MissingImage `json:"missingImages,omitempty"`
	// MissingPaths could not be read, so the backup is incomplete. OmittedPaths are left out on purpose.
	MissingPaths []UnsavedPath `json:"missingPaths,omitempty"`
	OmittedPaths []UnsavedPath `json:"omittedPaths,omitempty"`
	Instants     []Instant     `json:"instants,omitempty"`

	// These fields authenticate those of the Record. Cluster is empty in a backup of release 0.4.0
	// or earlier.
	Cluster      string   `json:"cluster,omitempty"`
	RestoredFrom []string `json:"restoredFrom,omitempty"`
}

// An Instant describes how the data of a project was read.
type Instant struct {
	Namespace string        `json:"namespace"`
	Pause     time.Duration `json:"pause,omitempty"` // for how long its services were frozen
	// Split, if not empty, is why its consistency groups were read at different times.
	Split string `json:"split,omitempty"`
	// Busy means that its files changed too quickly for the usual pause. A schedule may then pause it for
	// longer from NextLongPause on.
	Busy          bool      `json:"busy,omitempty"`
	NextLongPause time.Time `json:"nextLongPause,omitzero"`
}

// MissingData describes a consistency group that could not be saved.
type MissingData struct {
	Namespace string   `json:"namespace"`
	Claims    []string `json:"claims"`
	Reason    string   `json:"reason"`
	Hint      string   `json:"hint,omitempty"` // how to make the data available
}

// A MissingImage is a pushed image that could not be saved. The backup's objects still have its
// reference and digest, so that restored Pods do not pull another image with the same name.
type MissingImage struct {
	Image  string `json:"image"`
	Reason string `json:"reason"`
	Hint   string `json:"hint,omitempty"`
}

// A PartKind is the type of a part's data.
type PartKind string

// The kinds of parts.
const (
	Objects  PartKind = "objects"
	Image    PartKind = "image"
	Volumes  PartKind = "volumes"
	HostPath PartKind = "path"
)

// A Part is one of the data files in a cluster backup.
type Part struct {
	File      string   `json:"file"`
	Kind      PartKind `json:"kind"`
	Namespace string   `json:"namespace,omitempty"`
	Claims    []string `json:"claims,omitempty"`
	Image     string   `json:"image,omitempty"`
	SHA256    string   `json:"sha256"`             // checksum of the decrypted file
	Unfrozen  bool     `json:"unfrozen,omitempty"` // see Record

	Damaged []DamagedClaim `json:"damaged,omitempty"`
	Path    *SavedPath     `json:"path,omitempty"` // set for the kind HostPath

	// These fields are set if the file is a list of ranges of packs.
	Blocks string `json:"blocks,omitempty"` // SHA-256 of the encoded blocks.Refs
	Size   int64  `json:"size,omitempty"`   // of the tar file
	// LastBlock is the last of those Refs, which authenticates a pathindex. Release 0.4.0 omits it.
	LastBlock []byte `json:"lastBlock,omitempty"`
}

// String describes the part's data.
func (p Part) String() string {
	switch p.Kind {
	case Image:
		return "image " + p.Image
	case HostPath:
		return p.Path.String()
	case Volumes:
		return "data of " + p.Namespace + "/" + strings.Join(p.Claims, ", "+p.Namespace+"/")
	}
	return string(p.Kind)
}

// Of returns the parts of one kind.
func (c *Contents) Of(kind PartKind) []Part {
	return slices.DeleteFunc(slices.Clone(c.Parts), func(p Part) bool { return p.Kind != kind })
}

// A DamagedError reports a backup with a missing or altered file.
type DamagedError struct {
	ID     string
	Reason string
}

func (e *DamagedError) Error() string { return "backup " + e.ID + " is damaged: " + e.Reason }

func damaged(id, format string, args ...any) error {
	return &DamagedError{ID: id, Reason: fmt.Sprintf(format, args...)}
}
