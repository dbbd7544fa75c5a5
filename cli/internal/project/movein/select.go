package movein

import (
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/project/movein/plan"
	"github.com/skein-dev/skein/cli/internal/project/options"
	"github.com/skein-dev/skein/cli/internal/textutil"
)

// selectSources returns the projects that the flags name, and the rest of their interrupted groups.
// Without flags, it returns all that run or have an unfinished move.
func selectSources(opt *options.Options, node string, all []*plan.Source) (selected []*plan.Source, err error) {
	switch {
	case len(opt.Files) > 0:
		selected, err = selectByFiles(opt, all)
	case opt.ProjectName != "":
		selected, err = selectByName(opt.ProjectName, all)
	default:
		selected = slices.DeleteFunc(slices.Clone(all), func(s *plan.Source) bool { return !s.Runs() && !s.Interrupted(node) })
	}
	if err != nil {
		return nil, err
	}

	if len(opt.Compose.Profiles)+len(opt.Compose.EnvFiles) > 0 {
		if err := useFlags(opt, selected); err != nil {
			return nil, err
		}
	}

	return slices.DeleteFunc(slices.Clone(all), func(s *plan.Source) bool {
		inGroup := func(other *plan.Source) bool {
			return other.Interrupted(node) && s.Interrupted(node) && slices.Contains(other.Record.Group, s.Namespace)
		}
		return !slices.Contains(selected, s) && !slices.ContainsFunc(selected, inGroup)
	}), nil
}

// useFlags gives the only selected project the profiles and the env files of the command line.
func useFlags(opt *options.Options, selected []*plan.Source) error {
	if len(selected) != 1 {
		return clierr.Usage("select one project with -f or -p", "--profile and --env-file apply to a single project")
	}
	s := selected[0]
	s.Profiles = slices.Concat(s.Profiles, opt.Compose.Profiles)

	files, err := absolute(opt.Compose.EnvFiles)
	if len(files) > 0 {
		s.EnvFiles = files
	}
	return err
}

func absolute(names []string) (paths []string, _ error) {
	for _, name := range names {
		path, err := filepath.Abs(name)
		if err != nil {
			return nil, err
		}
		paths = append(paths, path)
	}
	return paths, nil
}

func selectByName(name string, all []*plan.Source) ([]*plan.Source, error) {
	i := slices.IndexFunc(all, func(s *plan.Source) bool { return s.Name == name })
	if i < 0 {
		i = slices.IndexFunc(all, func(s *plan.Source) bool { return s.Namespace == compose.Namespace(name) })
	}
	if i >= 0 {
		return all[i : i+1], nil
	}

	var names []string
	for _, s := range all {
		names = append(names, s.Name)
	}
	return nil, clierr.Failed(`Docker has these projects: `+textutil.OrNone(strings.Join(names, ", "))+`; after "docker compose down", run "docker compose up -d" first`,
		"Docker has no containers of the project %s", name)
}

// selectByFiles finds the projects that Compose has started from the files or directories. The other
// files together replace those of the project with their name, because the user may have moved them.
func selectByFiles(opt *options.Options, all []*plan.Source) (selected []*plan.Source, _ error) {
	var files []string
	for _, name := range manifest.SplitNames(opt.Files) {
		if name == compose.Stdin || manifest.IsURL(name) {
			return nil, clierr.Usage("save it in the project's directory", "--from-docker needs the Compose file on this host")
		}
		info, err := os.Stat(name)
		if err != nil {
			return nil, clierr.Unreadable(err)
		}

		found := slices.DeleteFunc(slices.Clone(all), func(s *plan.Source) bool {
			otherName := opt.ProjectName != "" && s.Namespace != compose.Namespace(opt.ProjectName)
			return otherName || !usesFile(s, info)
		})
		switch inDir := (compose.Options{Dir: name}); {
		case len(found) > 0:
			selected = append(selected, found...)
		case !info.IsDir():
			files = append(files, name)
		case len(inDir.Find()) == 0:
			return nil, clierr.Usage("", "no Compose file in %s", name)
		default:
			files = append(files, inDir.Find()...)
		}
	}
	if len(files) == 0 {
		return selected, nil
	}

	replaced, err := replaceFiles(opt, all, files)
	if err != nil {
		return nil, err
	}
	if slices.Contains(selected, replaced) {
		return nil, clierr.Usage("omit it", "Docker did not start %s from %s", replaced.Name, files[0])
	}
	return append(selected, replaced), nil
}

func replaceFiles(opt *options.Options, all []*plan.Source, files []string) (*plan.Source, error) {
	input := opt.Compose
	input.Files = files
	input.Name = opt.ProjectName
	name, err := compose.ProjectName(input)
	if err != nil {
		return nil, err
	}
	found, err := selectByName(name, all)
	if err != nil {
		return nil, err
	}

	found[0].Files, err = absolute(files)
	return found[0], err
}

// usesFile reports whether a file is one of a project's files, or its directory. It is false if any of
// the files is gone.
func usesFile(s *plan.Source, file os.FileInfo) bool {
	dir, err := os.Stat(s.Directory)
	uses := err == nil && os.SameFile(dir, file)
	for _, path := range s.Files {
		info, err := os.Stat(path)
		if err != nil {
			return false
		}
		uses = uses || os.SameFile(info, file)
	}
	return uses
}
