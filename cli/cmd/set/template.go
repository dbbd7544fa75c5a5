package set

import (
	"bufio"
	"encoding/json"
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/listing"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/patch"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/spec"
	"github.com/skein-dev/skein/cli/internal/target"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// containersFlag chooses containers of a template.
func containersFlag() cli.Flag {
	return &cli.StringFlag{Name: "containers", Aliases: []string{"c"}, Value: "*", Usage: "in the containers whose names match `PATTERN`"}
}

func setEnvCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:      "env",
		Usage:     "change variables of containers, and wait for the rollout",
		ArgsUsage: "(KIND/NAME… | KIND -l SELECTOR | KIND --all | -f FILE) (NAME=VALUE | NAME-)…",
		UsageText: `skein set env deploy/web MODE=fast DEBUG-                  one is set, one removed
skein set env deploy/web --from secret/db --prefix DB_     a variable for each key
skein set env deploy/web --list
env | grep ^RAILS_ | skein set env -e - deploy/web`,
		Flags: slices.Concat(cmdutil.TargetFlags(), cmdutil.AllFlags(), []cli.Flag{
			containersFlag(),
			&cli.StringSliceFlag{Name: "env", Aliases: []string{"e"}, Usage: "`NAME=VALUE`, or - for such lines from standard input; may be repeated"},
			&cli.StringFlag{Name: "from", Usage: "`configmap/NAME` or secret/NAME, whose keys become variables that refer to them"},
			&cli.StringSliceFlag{Name: "keys", Usage: "with --from: `KEY,…` alone"},
			&cli.StringFlag{Name: "prefix", Usage: "with --from: `TEXT` before the names"},
			&cli.BoolFlag{Name: "overwrite", Value: true, Usage: "=false: refuse to change a variable that is set"},
			&cli.BoolFlag{Name: "list", Usage: "print the variables, and change nothing"},
			cmdutil.ResultFormatFlag(), cmdutil.DryRunFlag(),
		}, cmdutil.WaitFlags()),
		Action: s.Action(setEnv),
	}
}

func setResourcesCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:      "resources",
		Usage:     "change requests and limits of containers, and wait for the rollout",
		ArgsUsage: "(KIND/NAME… | KIND -l SELECTOR | KIND --all | -f FILE) [--limits WHAT=AMOUNT,…] [--requests WHAT=AMOUNT,…]",
		UsageText: `skein set resources deploy/web --requests cpu=100m,memory=128Mi --limits memory=256Mi
skein set resources deploy/web --limits cpu=0              no limit any more`,
		Flags: slices.Concat(cmdutil.TargetFlags(), cmdutil.AllFlags(), []cli.Flag{
			containersFlag(),
			&cli.StringSliceFlag{Name: "limits", Usage: "`WHAT=AMOUNT,…` at most; 0: no limit"},
			&cli.StringSliceFlag{Name: "requests", Usage: "`WHAT=AMOUNT,…` that are kept free for it; 0: none"},
			cmdutil.ResultFormatFlag(), cmdutil.DryRunFlag(),
		}, cmdutil.WaitFlags()),
		Action: s.Action(setResources),
	}
}

func setResources(s *cmdutil.Session, c *cli.Context) error {
	amounts := map[string]map[string]string{}
	for _, list := range []string{"limits", "requests"} {
		var err error
		if amounts[list], err = cmdutil.ParseQuantities("--"+list, cmdutil.SplitList(c.StringSlice(list))); err != nil {
			return err
		}
	}
	if len(amounts["limits"])+len(amounts["requests"]) == 0 {
		return clierr.MissingArg(c, "--limits or --requests")
	}
	to, err := target.ResolveServices(s, c, c.Args().Slice())
	if err != nil {
		return err
	}
	return editContainers(s, c, to, "resource requirements updated", func(container map[string]any) error {
		have, _ := container["resources"].(map[string]any)
		if have == nil {
			have = map[string]any{}
		}
		for list, wanted := range amounts {
			now, _ := have[list].(map[string]any)
			if now == nil {
				now = map[string]any{}
			}
			for what, amount := range wanted {
				if now[what] = amount; amount == "0" {
					delete(now, what)
				}
			}
			if have[list] = now; len(now) == 0 {
				delete(have, list)
			}
		}
		container["resources"] = have
		return nil
	})
}

// A variableChange sets a variable to an entry of a template, or removes it, if that is nil.
type variableChange struct {
	name  string
	entry map[string]any
}

func setEnv(s *cmdutil.Session, c *cli.Context) error {
	var objects []string
	texts := c.StringSlice("env")
	for _, arg := range c.Args().Slice() {
		if strings.Contains(arg, "=") || strings.HasSuffix(arg, "-") {
			texts = append(texts, arg)
		} else {
			objects = append(objects, arg)
		}
	}
	changes, err := variableChanges(s, texts)
	if err != nil {
		return err
	}
	to, err := target.ResolveServices(s, c, objects)
	if err != nil {
		return err
	}
	if from := c.String("from"); from != "" {
		more, err := variablesFrom(to.Cluster, c, from)
		if err != nil {
			return err
		}
		changes = append(changes, more...)
	}
	switch {
	case c.Bool("list"):
		return listVariables(s, c, to)
	case len(changes) == 0:
		return clierr.MissingArg(c, "NAME=VALUE, NAME- or --from")
	}
	return editContainers(s, c, to, "env updated", func(container map[string]any) error {
		list, _ := container["env"].([]any)
		for _, change := range changes {
			at := slices.IndexFunc(list, func(one any) bool { return output.Field(one, "name") == change.name })
			switch {
			case change.entry == nil && at >= 0:
				list = slices.Delete(list, at, at+1)
			case change.entry == nil:
			case at < 0:
				list = append(list, change.entry)
			case !c.Bool("overwrite"):
				return clierr.Failed("leave --overwrite=false out", "%s is set already", change.name)
			default:
				list[at] = change.entry
			}
		}
		if container["env"] = list; len(list) == 0 {
			delete(container, "env")
		}
		return nil
	})
}

// variableChanges reads NAME=VALUE and NAME-, and for "-" such lines from standard input.
func variableChanges(s *cmdutil.Session, texts []string) ([]variableChange, error) {
	var changes []variableChange
	for _, text := range texts {
		name, value, given := strings.Cut(text, "=")
		without, removes := strings.CutSuffix(text, "-")
		switch {
		case text == "-":
			lines := bufio.NewScanner(s.Stdin)
			for lines.Scan() {
				if name, value, ok := strings.Cut(lines.Text(), "="); ok && !strings.HasPrefix(name, "#") {
					if err := spec.CheckUTF8(name, value); err != nil {
						return nil, err
					}
					changes = append(changes, variableChange{name, map[string]any{"name": name, "value": value}})
				}
			}
			if err := lines.Err(); err != nil {
				return nil, clierr.Unreadable(err)
			}
		case given && name != "":
			if err := spec.CheckUTF8(name, value); err != nil {
				return nil, err
			}
			changes = append(changes, variableChange{name, map[string]any{"name": name, "value": value}})
		case !given && removes:
			changes = append(changes, variableChange{name: without})
		default:
			return nil, clierr.Usage("", "%q: want NAME=VALUE, or NAME- to remove it", text)
		}
	}
	return changes, nil
}

// inNoName is what no variable has in its name.
var inNoName = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`[^a-zA-Z0-9_]`) })

// variablesFrom has a variable refer to each key of a ConfigMap or Secret.
func variablesFrom(t *client.Cluster, c *cli.Context, from string) ([]variableChange, error) {
	word, name, ok := strings.Cut(from, "/")
	kind := resource.LookupKind(word).Name
	refer, known := map[string]string{"ConfigMap": "configMapKeyRef", "Secret": "secretKeyRef"}[kind]
	if !ok || !known || name == "" {
		return nil, clierr.Usage("", "--from %q: want configmap/NAME or secret/NAME", from)
	}
	object, _, err := resource.Read(c.Context, t, &skeinv1.ObjectRef{Kind: resource.LookupKind(word).Names[0], Namespace: t.Namespace, Name: name})
	if err != nil {
		return nil, err
	}
	data, _ := object["data"].(map[string]any)
	only := cmdutil.SplitList(c.StringSlice("keys"))
	for _, key := range only {
		if _, there := data[key]; !there {
			return nil, clierr.Failed("its keys: "+strings.Join(slices.Sorted(maps.Keys(data)), ", "), "%s has no key %q", from, key)
		}
	}
	var changes []variableChange
	for _, key := range slices.Sorted(maps.Keys(data)) {
		if len(only) > 0 && !slices.Contains(only, key) {
			continue
		}
		called := c.String("prefix") + strings.ToUpper(inNoName().ReplaceAllString(key, "_"))
		changes = append(changes, variableChange{called, map[string]any{
			"name": called, "valueFrom": map[string]any{refer: map[string]any{"name": name, "key": key}},
		}})
	}
	return changes, nil
}

// listVariables prints the variables of containers as lines of a shell.
func listVariables(s *cmdutil.Session, c *cli.Context, to *target.Set) error {
	for _, ref := range to.Refs {
		object, _, err := resource.Read(c.Context, to.Cluster, ref)
		if err != nil {
			return err
		}
		_, _, spec := patch.PodSpec(object)
		containers, _ := output.Field(spec, "containers").([]any)
		for _, container := range containers {
			name, _ := output.Field(container, "name").(string)
			if chosen, _ := path.Match(c.String("containers"), name); !chosen {
				continue
			}
			fmt.Fprintf(s.Stdout, "# %s, container %s\n", textutil.Sanitize(resource.FormatRef(ref)), textutil.Sanitize(name))
			list, _ := output.Field(container, "env").([]any)
			for _, one := range list {
				name, _ := output.Field(one, "name").(string)
				if from := output.Field(one, "valueFrom"); from != nil {
					text, err := json.Marshal(from)
					if err != nil {
						return fmt.Errorf("print %s: %w", name, err)
					}
					fmt.Fprintf(s.Stdout, "# %s from %s\n", textutil.Sanitize(name), textutil.Sanitize(string(text)))
					continue
				}
				value, _ := output.Field(one, "value").(string)
				fmt.Fprintf(s.Stdout, "%s=%s\n", textutil.Sanitize(name), textutil.Sanitize(value))
			}
		}
	}
	return nil
}

// editContainers changes containers of the objects' templates, and waits for what follows.
func editContainers(s *cmdutil.Session, c *cli.Context, to *target.Set, did string, change func(container map[string]any) error) error {
	pattern := c.String("containers")
	var changed []*skeinv1.Applied
	for _, ref := range to.Refs {
		applied, err := patch.Edit(s, c, to.Cluster, ref, func(object map[string]any) (map[string]any, error) {
			patch, place, spec := patch.PodSpec(object)
			containers, _ := output.Field(spec, "containers").([]any)
			var known []string
			for _, one := range containers {
				container, _ := one.(map[string]any)
				name, _ := container["name"].(string)
				known = append(known, name)
				if chosen, err := path.Match(pattern, name); err != nil || !chosen {
					continue
				}
				if err := change(container); err != nil {
					return nil, err
				}
				place["containers"] = containers
			}
			if len(place) == 0 {
				return nil, clierr.Usage("its containers: "+strings.Join(known, ", "), "%s has no container %q", resource.FormatRef(ref), pattern)
			}
			return patch, nil
		})
		if err != nil {
			return err
		}
		said := did
		if applied.GetAction() == "unchanged" {
			said = "unchanged"
		}
		s.PrintResult(c, applied.GetObject(), said+cmdutil.DryRunNote(c))
		changed = append(changed, applied)
	}
	return clierr.Join([]error{listing.PrintChanged(s, c, to.Cluster), to.Wait.All(c.Context, changed, false)})
}
