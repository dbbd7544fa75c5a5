package volumes

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/localfiles"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/project/options"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/cli/internal/volumesource"
)

// WarnAboutSources prints what an apply would report about the local files of new volumes. A dry run does
// not fail on them, because users check a file while Docker still runs it.
func WarnAboutSources(ctx context.Context, opt *options.Options, cluster *client.Cluster, m *manifest.Manifest) error {
	hasSources := len(m.Project.LocalCopies)+len(m.Project.MissingDirs) > 0
	if !hasSources || opt.Preview.SourceSet {
		return nil
	}
	v := &Setup{Session: opt.Session, Options: opt, Cluster: cluster, Manifest: m}
	if err := v.listVolumes(ctx); err != nil {
		return err
	}

	for _, claim := range m.Project.Claims {
		if v.volumes[claim.Name] != nil {
			continue
		}
		if err := v.checkSource(claim); err != nil {
			v.Warn([]string{clierr.From(err).Message + "; apply refuses that"})
			continue
		}
		v.noteMissingDirs(claim.Name)
	}
	return nil
}

// checkSources refuses the local files of claims without data, unless a copy would be complete and consistent.
func (v *Setup) checkSources(claims []string) error {
	var errs []error
	for _, claim := range v.Manifest.Project.Claims {
		if v.volumes[claim.Name] != nil || !slices.Contains(claims, claim.Name) {
			continue
		}
		if err := v.checkSource(claim); err != nil {
			errs = append(errs, err)
		}
	}
	return clierr.Join(errs)
}

func (v *Setup) checkSource(claim compose.Claim) error {
	for _, dir := range v.Manifest.Project.MissingDirs {
		switch {
		case dir.Claim != claim.Name:
		case errors.Is(dir.Err, fs.ErrNotExist):
			return clierr.Failed("mount its disk, or create the link's target", "%s: %s leads through a broken symbolic link", dir.At, dir.Path)
		case dir.Err != nil:
			return v.unreadable(claim, dir.Err)
		case dir.Required:
			return clierr.Failed("", "%s: directory %s does not exist, and create_host_path is false", dir.At, dir.Path)
		}
	}

	dir, hasFiles := v.Manifest.Project.LocalCopyOf(claim.Name)
	if !hasFiles {
		return nil
	}
	err := v.checkFiles(dir)
	if _, isPathErr := errors.AsType[*fs.PathError](err); isPathErr {
		return v.unreadable(claim, err)
	}
	return err
}

// checkFiles makes the checks of "skein volume import".
func (v *Setup) checkFiles(dir compose.LocalCopy) error {
	const lockHint = `stop the database and run the command again; if it has crashed and is not running, use "skein volume import" with --ignore-locks`
	display := localfiles.DisplayPath(dir.Path)
	warned := false

	return localfiles.Walk(dir, func(localName, name string, info fs.FileInfo) error {
		if !info.Mode().IsRegular() {
			return nil
		}
		if database := volumesource.LockedBy(name, info.Size()); database != "" {
			return clierr.Failed(lockHint, "%s: %s has the file %q, so %s is running or did not shut down cleanly", dir.At, display, name, database)
		}
		if volumesource.IsOpenSQLite(name) && !warned {
			warned = true
			v.Warn([]string{fmt.Sprintf("%s: %s: %s: %q", dir.At, display, volumesource.OpenSQLite, name)})
		}

		file, err := os.Open(localName)
		if err != nil {
			return err
		}
		return file.Close()
	})
}

func (v *Setup) unreadable(claim compose.Claim, err error) error {
	hint := ""
	switch dir, _ := v.Manifest.Project.LocalCopyOf(claim.Name); {
	case !errors.Is(err, fs.ErrPermission):
	case dir.IsFile:
		hint = "make the file readable, or run skein as root"
	default:
		archive := "sudo tar -c --xattrs -C " + textutil.ShellQuote(localfiles.DisplayPath(claim.Path)) + " ."
		hint = `stop the programs that write to it, run "` + archive + " | " + v.Options.ImportCommand(claim.Name) + `", and try again; ` +
			"if it has no files, remove it instead"
	}
	return clierr.Failed(hint, "%s: %s cannot be copied into volume %s: %v", claim.At, compose.LocalPath(claim.Source), claim.Name, err)
}

// whileUnchanged calls read, and fails if a file of dir was written, added or deleted meanwhile.
func whileUnchanged(dir compose.LocalCopy, read func() error) error {
	type stamp struct{ size, modified int64 }
	stampOf := func(info fs.FileInfo) stamp { return stamp{info.Size(), info.ModTime().UnixNano()} }

	before := map[string]stamp{}
	err := localfiles.Walk(dir, func(_, name string, info fs.FileInfo) error {
		before[name] = stampOf(info)
		return nil
	})
	if err != nil {
		return err
	}

	readErr := read() // a change may be its cause
	err = localfiles.Walk(dir, func(_, name string, info fs.FileInfo) error {
		if before[name] != stampOf(info) { // a deletion changes the time of the parent
			return volumesource.ChangedError(name)
		}
		return nil
	})
	if err != nil {
		return err
	}
	return readErr
}
