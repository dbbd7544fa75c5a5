package clusterbackup

import (
	"archive/tar"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"

	"github.com/klauspost/compress/zstd"
)

// Check reads every file that a backup needs and compares it with its checksum. It needs no key.
//
// It marks damaged packs in the store, so that List reports them and later backups do not use them.
// It removes the mark of a pack that has been repaired.
func Check(ctx context.Context, store Store, r *Record) error {
	if err := checkFiles(ctx, store, r); err != nil || r.Packs == nil {
		return err
	}
	packs, err := readPackList(ctx, store, r)
	if err != nil {
		return err
	}
	l, err := scan(ctx, store)
	if err != nil {
		return err
	}
	var (
		mu       sync.Mutex
		problems []string
	)
	err = forEach(ctx, packs, func(ctx context.Context, p packUse) error {
		problem, err := l.checkPack(ctx, store, r.Packs.Set, p)
		if problem != "" {
			mu.Lock()
			defer mu.Unlock()
			problems = append(problems, problem)
		}
		return err
	})
	slices.Sort(problems)
	if len(problems) > 0 {
		return damagedPacks(r.ID, problems)
	}
	return err
}

// checkPack reads a pack, updates its mark, and describes what is wrong with it.
func (l *listing) checkPack(ctx context.Context, store Store, set string, p packUse) (problem string, err error) {
	if l.sets[set][p.name+packSuffix].Size != p.size {
		return l.packProblem(set, p), nil
	}
	intact, err := matchesName(ctx, store, set, p.name)
	if err != nil {
		return "", err
	}
	mark := packPath(set, p.name+damagedSuffix)
	_, marked := l.sets[set][p.name+damagedSuffix]
	if intact {
		if marked {
			err = store.Remove(ctx, mark)
		}
		return "", err
	}
	problem = packPath(set, p.name+packSuffix) + " does not match its checksum"
	if !marked && store.Put(ctx, mark, strings.NewReader(""), 0) != nil {
		problem += " and cannot be marked as damaged, so later backups depend on it until you delete it"
	}
	return problem, nil
}

// Verify decrypts a part, checks it against the checksum that the exporting node computed, and
// parses it.
func (b *Backup) Verify(ctx context.Context, p Part) error {
	r, err := b.read(ctx, p)
	if err != nil {
		return err
	}
	defer r.Close()
	var invalid error
	switch {
	case p.Kind == Objects:
		var list struct{ Items []json.RawMessage }
		invalid = json.NewDecoder(r).Decode(&list)
	case p.Kind == Image:
		invalid = walkTar(r, checkBlob)
	case p.Kind == HostPath, p.Kind == Volumes && p.Blocks != "":
		invalid = walkTar(r, func(string, io.Reader) error { return nil })
	case p.Kind == Volumes:
		invalid = checkVolumeArchive(r)
	default:
		return fmt.Errorf("backup %s has a part of unknown kind %q; upgrade skein", b.Record.ID, p.Kind)
	}
	// Drain the reader first. If reading failed, the reader repeats that error, and it is more
	// informative than the parse error that it caused.
	if _, err := io.Copy(io.Discard, r); err != nil {
		return err
	}
	if invalid != nil {
		return damaged(b.Record.ID, "%s: %v", p.File, invalid)
	}
	return nil
}

func walkTar(r io.Reader, check func(name string, r io.Reader) error) error {
	tr := tar.NewReader(r)
	for {
		h, err := tr.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err == nil {
			err = check(h.Name, tr)
		}
		if err != nil {
			return err
		}
	}
}

func checkBlob(name string, r io.Reader) error {
	want, ok := strings.CutPrefix(name, "blobs/sha256/")
	if !ok {
		return nil
	}
	sum := newChecksum()
	if _, err := io.Copy(sum, r); err != nil {
		return err
	}
	if sum.file(name).SHA256 != want {
		return fmt.Errorf("blob sha256:%s does not match its digest", want)
	}
	return nil
}

func checkVolumeArchive(r io.Reader) error {
	z, err := zstd.NewReader(r, zstd.WithDecoderConcurrency(1))
	if err != nil {
		return err
	}
	defer z.Close()
	if err := walkTar(z, func(string, io.Reader) error { return nil }); err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, z) // the frame's checksum follows the end of the tar
	return err
}
