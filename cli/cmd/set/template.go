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

// containersFlag returns the flag that selects containers in a template.
func containersFlag() cli.Flag {
	return &cli.StringFlag{Name: "containers", Aliases: []string{"c"}, Value: "*", Usage: "change only containers whose names match `PATTERN`"}
}

func setEnvCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:      "env",
		Usage:     "update environment variables and wait for the rollout",
		ArgsUsage: "(KIND/NAME… | KIND -l SELECTOR | KIND --all | -f FILE) (NAME=VALUE | NAME-)…",
		UsageText: `skein set env deploy/web MODE=fast DEBUG-               set one, remove one
skein set env deploy/web --from secret/db --prefix DB_  one variable per key
skein set env deploy/web --list
env | grep ^RAILS_ | skein set env -e - deploy/web`,
		Flags: slices.Concat(cmdutil.TargetFlags(), cmdutil.AllFlags(), []cli.Flag{
			containersFlag(),
			&cli.StringSliceFlag{Name: "env", Aliases: []string{"e"}, Usage: "set `NAME=VALUE`, or - to read NAME=VALUE lines from standard input; may be repeated"},
			&cli.StringFlag{Name: "from", Usage: "add one variable for each key in `configmap/NAME` or secret/NAME"},
			&cli.StringSliceFlag{Name: "keys", Usage: "with --from, use only the keys `KEY,…`"},
			&cli.StringFlag{Name: "prefix", Usage: "with --from, prefix the variable names with `TEXT`"},
			&cli.BoolFlag{Name: "overwrite", Value: true, Usage: "overwrite existing variables; --overwrite=false fails instead"},
			&cli.BoolFlag{Name: "list", Usage: "print the variables without changing anything"},
			cmdutil.ResultFormatFlag(), cmdutil.DryRunFlag(),
		}, cmdutil.WaitFlags()),
		Action: s.Action(setEnv),
	}
}

func setResourcesCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:  "resources",
		Usage: "update requests and limits and wait for the rollout",
		ArgsUsage: "(KIND/NAME… | KIND -l SELECTOR | KIND --all | -f FILE) [--limits RESOURCE=AMOUNT,…] " +
			"[--requests RESOURCE=AMOUNT,…]",
		UsageText: `skein set resources deploy/web --requests cpu=100m --limits memory=256Mi
skein set resources deploy/web --limits cpu=0  remove the CPU limit`,
		Flags: slices.Concat(cmdutil.TargetFlags(), cmdutil.AllFlags(), []cli.Flag{
			containersFlag(),
			&cli.StringSliceFlag{Name: "limits", Usage: "limits, as `RESOURCE=AMOUNT,…`; 0 removes a limit"},
			&cli.StringSliceFlag{Name: "requests", Usage: "requests, as `RESOURCE=AMOUNT,…`; 0 removes a request"},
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
	targets, err := target.ResolveServices(s, c, c.Args().Slice())
	if err != nil {
		return err
	}
	return editContainers(s, c, targets, "resource requirements updated", func(container map[string]any) error {
		resources, _ := container["resources"].(map[string]any)
		if resources == nil {
			resources = map[string]any{}
		}
		for list, updates := range amounts {
			current, _ := resources[list].(map[string]any)
			if current == nil {
				current = map[string]any{}
			}
			for name, amount := range updates {
				current[name] = amount
				if amount == "0" {
					delete(current, name)
				}
			}

			resources[list] = current
			if len(current) == 0 {
				delete(resources, list)
			}
		}
		container["resources"] = resources
		return nil
	})
}

// variableChange sets a variable in a template to entry, or removes it if entry is nil.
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
	targets, err := target.ResolveServices(s, c, objects)
	if err != nil {
		return err
	}
	if from := c.String("from"); from != "" {
		more, err := variablesFrom(targets.Cluster, c, from)
		if err != nil {
			return err
		}
		changes = append(changes, more...)
	}
	switch {
	case c.Bool("list"):
		return listVariables(s, c, targets)
	case len(changes) == 0:
		return clierr.MissingArg(c, "NAME=VALUE, NAME- or --from")
	}
	return editContainers(s, c, targets, "env updated", func(container map[string]any) error {
		list, _ := container["env"].([]any)
		for _, change := range changes {
			i := slices.IndexFunc(list, func(item any) bool { return output.Field(item, "name") == change.name })
			switch {
			case change.entry == nil && i >= 0:
				list = slices.Delete(list, i, i+1)
			case change.entry == nil:
			case i < 0:
				list = append(list, change.entry)
			case !c.Bool("overwrite"):
				return clierr.Failed("omit --overwrite=false", "%s is already set", change.name)
			default:
				list[i] = change.entry
			}
		}

		container["env"] = list
		if len(list) == 0 {
			delete(container, "env")
		}
		return nil
	})
}

// variableChanges parses NAME=VALUE and NAME- arguments. For "-", it reads NAME=VALUE lines from
// stdin.
func variableChanges(s *cmdutil.Session, texts []string) ([]variableChange, error) {
	var changes []variableChange
	for _, text := range texts {
		name, value, hasValue := strings.Cut(text, "=")
		bareName, removes := strings.CutSuffix(text, "-")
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
		case hasValue && name != "":
			if err := spec.CheckUTF8(name, value); err != nil {
				return nil, err
			}
			changes = append(changes, variableChange{name, map[string]any{"name": name, "value": value}})
		case !hasValue && removes:
			changes = append(changes, variableChange{name: bareName})
		default:
			return nil, clierr.Usage("", "%q: expected NAME=VALUE, or NAME- to remove a variable", text)
		}
	}
	return changes, nil
}

// invalidNameChars matches characters that are not allowed in a variable name.
var invalidNameChars = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`[^a-zA-Z0-9_]`) })

// variablesFrom returns a variable that references each key of a ConfigMap or Secret.
func variablesFrom(cluster *client.Cluster, c *cli.Context, from string) ([]variableChange, error) {
	word, name, ok := strings.Cut(from, "/")
	kind := resource.LookupKind(word).Name
	refField, known := map[string]string{"ConfigMap": "configMapKeyRef", "Secret": "secretKeyRef"}[kind]
	if !ok || !known || name == "" {
		return nil, clierr.Usage("", "--from %q: expected configmap/NAME or secret/NAME", from)
	}
	object, _, err := resource.Read(c.Context, cluster, &skeinv1.ObjectRef{Kind: resource.LookupKind(word).Names[0], Namespace: cluster.Namespace, Name: name})
	if err != nil {
		return nil, err
	}
	data, _ := object["data"].(map[string]any)
	only := cmdutil.SplitList(c.StringSlice("keys"))
	for _, key := range only {
		if _, exists := data[key]; !exists {
			return nil, clierr.Failed("available keys: "+strings.Join(slices.Sorted(maps.Keys(data)), ", "), "%s has no key %q", from, key)
		}
	}
	var changes []variableChange
	for _, key := range slices.Sorted(maps.Keys(data)) {
		if len(only) > 0 && !slices.Contains(only, key) {
			continue
		}
		variable := c.String("prefix") + strings.ToUpper(invalidNameChars().ReplaceAllString(key, "_"))
		changes = append(changes, variableChange{variable, map[string]any{
			"name": variable, "valueFrom": map[string]any{refField: map[string]any{"name": name, "key": key}},
		}})
	}
	return changes, nil
}

// listVariables prints the containers' variables in shell syntax.
func listVariables(s *cmdutil.Session, c *cli.Context, targets *target.Set) error {
	for _, ref := range targets.Refs {
		object, _, err := resource.Read(c.Context, targets.Cluster, ref)
		if err != nil {
			return err
		}
		_, _, spec := patch.PodSpec(object)
		containers, _ := output.Field(spec, "containers").([]any)
		for _, container := range containers {
			name, _ := output.Field(container, "name").(string)
			if matched, _ := path.Match(c.String("containers"), name); !matched {
				continue
			}
			fmt.Fprintf(s.Stdout, "# %s, container %s\n", textutil.Sanitize(resource.FormatRef(ref)), textutil.Sanitize(name))
			list, _ := output.Field(container, "env").([]any)
			for _, item := range list {
				name, _ := output.Field(item, "name").(string)
				if from := output.Field(item, "valueFrom"); from != nil {
					text, err := json.Marshal(from)
					if err != nil {
						return fmt.Errorf("print %s: %w", name, err)
					}
					fmt.Fprintf(s.Stdout, "# %s from %s\n", textutil.Sanitize(name), textutil.Sanitize(string(text)))
					continue
				}
				value, _ := output.Field(item, "value").(string)
				fmt.Fprintf(s.Stdout, "%s=%s\n", textutil.Sanitize(name), textutil.Sanitize(value))
			}
		}
	}
	return nil
}

// editContainers applies change to the selected containers of each target and waits for the
// rollouts.
func editContainers(s *cmdutil.Session, c *cli.Context, targets *target.Set, action string, change func(container map[string]any) error) error {
	pattern := c.String("containers")
	var changed []*skeinv1.Applied
	for _, ref := range targets.Refs {
		applied, err := patch.Edit(s, c, targets.Cluster, ref, func(object map[string]any) (map[string]any, error) {
			patch, podPatch, spec := patch.PodSpec(object)
			containers, _ := output.Field(spec, "containers").([]any)
			var known []string
			for _, item := range containers {
				container, _ := item.(map[string]any)
				name, _ := container["name"].(string)
				known = append(known, name)
				if matched, err := path.Match(pattern, name); err != nil || !matched {
					continue
				}
				if err := change(container); err != nil {
					return nil, err
				}
				podPatch["containers"] = containers
			}
			if len(podPatch) == 0 {
				return nil, clierr.Usage("available containers: "+strings.Join(known, ", "), "%s has no container %q", resource.FormatRef(ref), pattern)
			}
			return patch, nil
		})
		if err != nil {
			return err
		}
		result := action
		if applied.GetAction() == "unchanged" {
			result = "unchanged"
		}
		s.PrintResult(c, applied.GetObject(), result+cmdutil.DryRunNote(c))
		changed = append(changed, applied)
	}
	return clierr.Join([]error{listing.PrintChanged(s, c, targets.Cluster), targets.Wait.All(c.Context, changed, false)})
}
