// Package release finds and verifies the Debian packages and archives that install skein on a node.
package release

import (
	"context"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"
	"golang.org/x/crypto/ssh"

	"github.com/skein-dev/skein/cli/internal/clierr"
)

// A Kind is the format of a File.
type Kind string

// The kinds, which are also the file name extensions.
const (
	Deb     Kind = ".deb"
	Archive Kind = ".tar.gz"
)

// A File is a package or an archive on the local disk. The file may change after Resolve has verified
// it, so a host that receives it must compare it with SHA256 before using it.
type File struct {
	Path    string
	Kind    Kind
	Version string // as "skeind version" prints it
	Arch    string // amd64 or arm64
	SHA256  string // of the file, in hexadecimal
	Size    int64
	// Verified is false for a local file that has no checksum to compare with.
	Verified bool
}

// A Release is the files of one version.
type Release struct {
	Version string
	Files   []File
	// Signer is the fingerprint of the key that signed the files' checksums. It is empty if no
	// signature was verified.
	Signer string
	temp   string // holds the downloads
}

// Find returns the file of a kind for an architecture.
func (r *Release) Find(kind Kind, arch string) (File, bool) {
	i := slices.IndexFunc(r.Files, func(f File) bool { return f.Kind == kind && f.Arch == arch })
	if i < 0 {
		return File{}, false
	}
	return r.Files[i], true
}

// Close deletes the files that were downloaded.
func (r *Release) Close() {
	if r.temp != "" {
		_ = os.RemoveAll(r.temp) // a temporary directory
	}
}

// Options selects a release.
type Options struct {
	// Source is a file, a directory, or the URL of either. If it is empty, Resolve searches the
	// directory of the running program.
	Source string
	// SHA256 is the expected checksum of the file. For a directory, it is that of its SHA256SUMS.
	SHA256 string
	// Keys, if not empty, requires every file to be listed in a SHA256SUMS that one of them signed.
	Keys []ssh.PublicKey
	// Arches limits the files of a directory to these architectures, if it is not empty.
	Arches []string
}

// Flags returns the flags that OptionsFrom reads.
func Flags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "package", Usage: "`SOURCE` of skein: a .deb or .tar.gz file, a directory of them, or the URL of either (default: next to this program)"},
		&cli.StringFlag{Name: "sha256", Usage: "expected `CHECKSUM` of the file, or of a directory's SHA256SUMS (default: from SHA256SUMS)"},
		&cli.StringSliceFlag{Name: "signed-by", Usage: "accept only packages whose SHA256SUMS is signed by an SSH public key in `FILE`; may be repeated"},
	}
}

// OptionsFrom returns the options that the command line selects.
func OptionsFrom(c *cli.Context) (Options, error) {
	opt := Options{Source: c.String("package"), SHA256: c.String("sha256")}
	for _, name := range c.StringSlice("signed-by") {
		keys, err := readKeys(name)
		if err != nil {
			return Options{}, err
		}
		opt.Keys = append(opt.Keys, keys...)
	}
	return opt, nil
}

// ErrNotFound means that no source was given and there is no package next to the program.
var ErrNotFound error = clierr.Usage(`pass --package with a file, a directory or a URL; in a checkout, "make package" builds the packages`,
	"no skein package was found next to this program")

var checksumPattern = regexp.MustCompile(`^[0-9a-f]{64}$`)

// Resolve finds the files of a release, downloads them if necessary, and verifies their checksums
// and the signature, if opt has keys. The caller must close the result.
func Resolve(ctx context.Context, opt Options) (*Release, error) {
	opt.SHA256 = strings.ToLower(opt.SHA256)
	if opt.SHA256 != "" && !checksumPattern.MatchString(opt.SHA256) {
		return nil, clierr.Usage("", "invalid --sha256 %q: expected 64 hexadecimal digits", opt.SHA256)
	}
	if opt.Source == "" {
		program, err := os.Executable()
		if err == nil {
			program, err = filepath.EvalSymlinks(program)
		}
		if err != nil {
			return nil, ErrNotFound
		}

		opt.Source = beside(program)
		if opt.Source == "" {
			return nil, ErrNotFound
		}
	}
	r := &Release{}
	if err := r.load(ctx, opt); err != nil {
		r.Close()
		return nil, err
	}
	return r, nil
}

// beside returns the directory near a program that has packages, or "". In a checkout, that is
// bin/package or bin/release.
func beside(program string) string {
	for _, sub := range []string{".", "package", "release"} {
		dir := filepath.Join(filepath.Dir(program), sub)
		if names, err := directory(dir).list(); err == nil && len(selectNames(names, nil)) > 0 {
			return dir
		}
	}
	return ""
}

var namePattern = regexp.MustCompile(`^skein_[^/\\]+_(amd64|arm64)\.deb$|^skein-[^/\\]+-linux-(amd64|arm64)\.tar\.gz$`)

// selectNames returns the names that belong to node packages for one of arches, or for any
// architecture if there are none of those.
func selectNames(names, arches []string) []string {
	var all, selected []string
	for _, name := range names {
		m := namePattern.FindStringSubmatch(name)
		if m == nil || strings.HasPrefix(name, "skein-cli-") {
			continue
		}
		all = append(all, name)
		if slices.Contains(arches, m[1]+m[2]) {
			selected = append(selected, name)
		}
	}
	if len(selected) == 0 {
		return all
	}
	return selected
}

func (r *Release) load(ctx context.Context, opt Options) error {
	src, name, err := r.open(opt.Source)
	if err != nil {
		return err
	}

	var fileSum, listSum string // of the one file, and of a directory's SHA256SUMS
	if name != "" {
		fileSum = opt.SHA256
	} else {
		listSum = opt.SHA256
	}
	if fileSum != "" && len(opt.Keys) == 0 {
		return r.add(ctx, src, name, fileSum)
	}

	sums, signer, err := readSums(ctx, src, listSum, opt.Keys)
	if err != nil {
		return err
	}
	r.Signer = signer

	names := []string{name}
	if name == "" {
		if names, err = listNames(src, sums); err != nil {
			return err
		}

		names = selectNames(names, opt.Arches)
		if len(names) == 0 {
			return clierr.Usage("expected files such as skein_VERSION_amd64.deb or skein-VERSION-linux-amd64.tar.gz", "%s has no skein package", src)
		}
	}
	for _, name := range names {
		if sums != nil && sums[name] == "" {
			hint := "pass the file with --package and its checksum with --sha256"
			if signer != "" {
				hint = "the signature covers only the release's own files, under their original names"
			}
			return clierr.Failed(hint, "%s in %s does not list %s", sumsName, src, name)
		}
		if fileSum != "" && sums[name] != fileSum {
			return clierr.Failed("check the expected checksum", "the signed checksum of %s is %s, but --sha256 is %s", name, sums[name], fileSum)
		}
		if err := r.add(ctx, src, name, sums[name]); err != nil {
			return err
		}
	}
	return nil
}

// add verifies a file and adds it to r. An empty checksum skips the verification.
func (r *Release) add(ctx context.Context, src source, name, checksum string) error {
	path, err := src.fetch(ctx, name)
	if err != nil {
		return err
	}
	f := File{Path: path, Kind: kindOf(name), Verified: checksum != ""}
	if f.SHA256, f.Size, err = hashFile(path); err != nil {
		return clierr.Unreadable(err)
	}
	if f.Verified && f.SHA256 != checksum {
		return mismatch(name, f.SHA256, checksum)
	}
	if f.Version, f.Arch, err = describe(path, f.Kind); err != nil {
		return clierr.Failed(`use a file that "make package" or "make release" built`, "%s is not a skein package for nodes: %s", name, err)
	}
	if r.Version != "" && f.Version != r.Version {
		return clierr.Usage("delete the old files, or pass one file with --package", "%s has more than one version of skein: %s and %s", src, r.Version, f.Version)
	}
	r.Version = f.Version
	r.Files = append(r.Files, f)
	return nil
}

func kindOf(name string) Kind {
	for _, kind := range []Kind{Deb, Archive} {
		if strings.HasSuffix(name, string(kind)) {
			return kind
		}
	}
	return ""
}

func mismatch(name, got, want string) error {
	return clierr.Failed("download the file again, and check the expected checksum", "checksum mismatch for %s: got %s, want %s", name, got, want)
}
