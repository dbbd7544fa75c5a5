package images

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/moby/patternmatcher"
	"github.com/moby/patternmatcher/ignorefile"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/internal/project/inplace"
)

// checkContext refuses a build that could copy ignored files into an image, because a restore or a
// conversion has set them aside under a name that .dockerignore does not match.
func checkContext(build *compose.Build) error {
	file := filepath.Join(build.Context, ".dockerignore")
	ignored, err := readIgnored(file)
	if errors.Is(err, fs.ErrNotExist) { // also if the context is a URL
		return nil
	}
	if err != nil {
		return fmt.Errorf("read %s: %w", file, err)
	}

	return fs.WalkDir(os.DirFS(build.Context), ".", func(name string, entry fs.DirEntry, err error) error {
		switch original, isHolder := inplace.HeldBy(name); {
		case err != nil || name == ".":
			return nil //nolint:nilerr // the builder reports a directory that it needs and cannot read
		case ignored(name) && entry.IsDir():
			return fs.SkipDir
		case isHolder && !ignored(name) && ignored(original):
			return clierr.Failed(fmt.Sprintf("delete it, or add the line %q to %s", name, file),
				"%s: the image of %s could include %s, an old copy of the ignored path %s; nothing was changed", build.At, build.Service, name, original)
		}
		return nil
	})
}

// readIgnored returns a function that reports whether an ignore file excludes a path.
func readIgnored(file string) (func(name string) bool, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	patterns, err := ignorefile.ReadAll(bytes.NewReader(text))
	if err != nil {
		return nil, err
	}
	matcher, err := patternmatcher.New(patterns)
	if err != nil {
		return nil, err
	}

	return func(name string) bool {
		matches, _ := matcher.MatchesOrParentMatches(name) // the builder reports an invalid pattern
		return matches
	}, nil
}
