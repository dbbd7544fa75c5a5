// Package localfiles compares the local files that a Compose project keeps in claims with the versions
// that the claims and Jobs have recorded, and uploads the changes for a release.
package localfiles

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/internal/backup/sparsetar"
	"github.com/skein-dev/skein/internal/project/fileindex"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// IndexAnnotation is the claim annotation that holds the Index of the claim's local directory as of
// the last apply.
const IndexAnnotation = "compose.skein.dev/file-index"

// readAtAnnotation is the claim annotation that holds State.readAt.
const readAtAnnotation = "compose.skein.dev/files-read-at"

// An Index maps the slash-separated paths of local files to short checksums.
type Index map[string]string

// A State is a version of a local file or directory.
type State struct {
	Checksum string
	// Index is nil for a claim that has never received files, or did so from an early release.
	Index Index

	complete  bool // Index covers all local files
	sizesOnly bool // Checksum does not cover the contents
	// readAt is when the files were read. Of those outside Index, the ones that were modified later
	// may be edits. It is zero for a claim that has never received files.
	readAt time.Time
}

// unknownChecksum stands for the files of a claim that has data, but no record of its origin.
const unknownChecksum = "unknown"

// predatesIndex reports whether a claim has received files without recording which.
func (s State) predatesIndex() bool { return s.Checksum != "" && s.Index == nil }

var errIndexFull = errors.New("too many files to index")

// Read returns the state of the local files. If a full index would be too large, the index covers only
// the subpaths that services mount separately, or else nothing.
func Read(dir compose.LocalCopy) (State, error) {
	readAt := time.Now()
	sum, sizesOnly, err := checksum(dir)
	if err != nil {
		return State{}, err
	}

	for _, parts := range [][]string{{"."}, dir.Mounted} {
		index, err := buildIndex(dir, parts)
		if errors.Is(err, errIndexFull) {
			continue
		}

		files := len(index)
		index.dropInvalidNames()
		complete := slices.Contains(parts, ".") && len(index) == files
		return State{Checksum: sum, Index: index, complete: complete, sizesOnly: sizesOnly, readAt: readAt}, err
	}
	return State{Checksum: sum, Index: Index{}, sizesOnly: sizesOnly, readAt: readAt}, nil
}

func buildIndex(dir compose.LocalCopy, parts []string) (Index, error) {
	index := Index{}
	var content int64
	var length int
	err := Walk(dir, func(localName, name string, info fs.FileInfo) error {
		if !isWithin(name, parts) || !info.Mode().IsRegular() {
			return nil
		}

		content += info.Size()
		length += fileindex.EntryBytes(name)
		tooLarge := content > fileindex.MaxContent && !dir.IsFile
		if tooLarge || length > fileindex.MaxBytes {
			return errIndexFull
		}

		sum, err := sumFile(localName)
		if errors.Is(err, errSparse) {
			return errIndexFull
		}
		index[name] = sum
		return err
	})
	return index, err
}

// maxHoles limits the holes of a file that has a checksum, which takes the time of its whole length.
const maxHoles = 1 << 30

var errSparse = errors.New("it is a large sparse file")

func sumFile(name string) (string, error) {
	file, err := os.Open(name)
	if err != nil {
		return "", err
	}
	defer file.Close()

	if err := checkHoles(file); err != nil {
		return "", fmt.Errorf("%s: %w", DisplayPath(name), err)
	}
	return fileindex.Sum(file)
}

// checkHoles returns errSparse for a file with more than maxHoles. It leaves the offset at the start.
func checkHoles(file *os.File) error {
	info, err := file.Stat()
	if err != nil || info.Size() <= maxHoles {
		return err
	}
	parts, err := sparsetar.DataParts(file, info.Size())
	if err != nil {
		return err
	}
	if info.Size()-sparsetar.DataBytes(parts) > maxHoles {
		return errSparse
	}

	_, err = file.Seek(0, io.SeekStart)
	return err
}

// isWithin reports whether name is one of the paths, or below one.
func isWithin(name string, paths []string) bool {
	return slices.ContainsFunc(paths, func(path string) bool { return path == "." || strings.HasPrefix(name+"/", path+"/") })
}

// dropInvalidNames removes the names that are not UTF-8, which neither JSON nor the API can carry.
// Earlier releases recorded them with replacement characters.
func (index Index) dropInvalidNames() {
	maps.DeleteFunc(index, func(name, _ string) bool { return strings.ContainsRune(name, utf8.RuneError) })
}

func claimRef(cluster *client.Cluster, claim string) *skeinv1.ObjectRef {
	return &skeinv1.ObjectRef{Kind: "persistentvolumeclaim", Namespace: cluster.Namespace, Name: claim}
}

// readRecorded returns the state that a claim has recorded, and whether the claim exists.
func readRecorded(ctx context.Context, cluster *client.Cluster, name string) (state State, exists bool, err error) {
	claim, _, err := resource.Read(ctx, cluster, claimRef(cluster, name))
	if connect.CodeOf(err) == connect.CodeNotFound {
		return State{}, false, nil
	}
	if err != nil {
		return State{}, false, err
	}

	state.Checksum, _ = output.Field(claim, "metadata", "annotations", compose.ChecksumAnnotation).(string)
	text, _ := output.Field(claim, "metadata", "annotations", IndexAnnotation).(string)
	var index Index
	if json.Unmarshal([]byte(text), &index) == nil {
		index.dropInvalidNames()
		state.Index = index
	}
	if state.Checksum != "" {
		state.readAt = readAtOf(claim)
	}
	return state, true, nil
}

// readAtOf falls back to the creation of a claim, because releases before 0.7.0 recorded no time.
func readAtOf(claim any) time.Time {
	text, _ := output.Field(claim, "metadata", "annotations", readAtAnnotation).(string)
	if at, err := time.Parse(time.RFC3339Nano, text); err == nil {
		return at
	}

	text, _ = output.Field(claim, "metadata", "creationTimestamp").(string)
	created, _ := time.Parse(time.RFC3339, text) // without it, every file is compared
	return created.Add(time.Second)              // the timestamp is rounded down
}

func formatTime(at time.Time) string { return at.UTC().Format(time.RFC3339Nano) }

// RecordImport records the local files in a claim that has got its data from an import, so that apply
// does not mistake them for edits. If they cannot be read, the first apply that can only records them.
func RecordImport(ctx context.Context, cluster *client.Cluster, dir compose.LocalCopy) error {
	mark := map[string]string{fileindex.AnnotationImported: formatTime(time.Now())}
	if err := annotate(ctx, cluster, claimRef(cluster, dir.Claim), mark); err != nil {
		return err
	}

	state, err := Read(dir)
	if err != nil {
		state = State{Checksum: unknownChecksum, readAt: time.Now()}
	}
	return Record(ctx, cluster, dir.Claim, state)
}

// Record stores in a claim which files it has received outside a release.
func Record(ctx context.Context, cluster *client.Cluster, claim string, state State) error {
	index, err := json.Marshal(state.Index)
	if err != nil {
		return fmt.Errorf("encode the file index: %w", err)
	}
	annotations := map[string]string{compose.ChecksumAnnotation: state.Checksum, IndexAnnotation: string(index)}
	if !state.readAt.IsZero() {
		annotations[readAtAnnotation] = formatTime(state.readAt)
	}
	return annotate(ctx, cluster, claimRef(cluster, claim), annotations)
}

func annotate(ctx context.Context, cluster *client.Cluster, ref *skeinv1.ObjectRef, annotations map[string]string) error {
	patch, err := json.Marshal(map[string]any{"metadata": map[string]any{"annotations": annotations}})
	if err != nil {
		return fmt.Errorf("encode the patch: %w", err)
	}
	_, err = cluster.Patch(client.Idempotent(ctx), &skeinv1.PatchRequest{Object: ref, MergePatch: patch})
	return err
}
