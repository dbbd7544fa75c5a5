package compose

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/skein-dev/skein/cli/internal/textutil"
)

// traefikKey is the key in the top-level x-skein that converts Traefik labels.
const traefikKey = "traefik"

// warnUnreadOptions warns about everything in x-skein that has no effect. Earlier releases accepted
// such files, so only the options of a top-level volume, of update and of trial are refused.
func (c *converter) warnUnreadOptions() {
	c.checkExtensions(c.project.Extensions, []string{traefikKey, discoveryKey, updateKey, trialKey})
	options, _ := c.project.Extensions[extensionKey].(map[string]any)
	if value, set := options[traefikKey]; set && !c.usesTraefikLabels() && fmt.Sprint(value) != "false" {
		c.warn(c.sources.at(extensionKey, traefikKey), "%s.%s has no effect; set it to true or false", extensionKey, traefikKey)
	}

	for _, s := range c.allServices() {
		c.checkExtensions(s.Extensions, []string{scheduleKey, updateKey}, "services", s.Name)
		for i, mount := range c.ownMounts(s) {
			var read []string
			if c.hasOwnWriters(mount) {
				read = []string{optionWriters}
			}
			if c.hostPathOf(mount) != "" {
				read = append(read, optionBackup)
			}
			c.checkExtensions(mount.Extensions, read, "services", s.Name, "volumes", strconv.Itoa(i))
		}
	}
	for _, volume := range sortedKeys(c.project.Volumes) {
		c.warnMisspelledExtension(c.project.Volumes[volume].Extensions, "volumes", volume)
	}

	for path, at := range c.sources.lines {
		if parent, ok := strings.CutSuffix(path, "/"+extensionKey); ok && hasNoOptions(strings.Split(parent, "/")) {
			c.warn(at, "%s has no effect here; it belongs at the top of the file, in a service or in a volume", extensionKey)
		}
	}
}

// hasNoOptions reports whether an x-skein in the mapping at path is never read. Another extension may
// hold an anchor, and the user chooses the keys of some mappings.
func hasNoOptions(path []string) bool {
	last := path[len(path)-1]
	switch {
	case len(path) == 1, slices.ContainsFunc(path, func(key string) bool { return strings.HasPrefix(key, "x-") }):
		return false
	case len(path) == 2:
		return path[0] != "services" && path[0] != "volumes"
	case len(path) == 4 && path[2] == "volumes": // a mount
		return false
	}
	return !slices.Contains([]string{"environment", "labels", "annotations", "args"}, last)
}

// checkExtensions warns about the x-skein of the mapping at path. read lists the options that apply there.
func (c *converter) checkExtensions(extensions types.Extensions, read []string, path ...string) {
	c.warnMisspelledExtension(extensions, path...)
	at := func(keys ...string) string { return c.sources.at(slices.Concat(path, keys)...) }

	options, ok := extensions[extensionKey].(map[string]any)
	if !ok && extensions[extensionKey] != nil {
		c.warn(at(extensionKey), "%s has no effect, because it is not a mapping", extensionKey)
	}
	for _, option := range sortedKeys(options) {
		if !slices.Contains(read, option) {
			c.warn(at(extensionKey, option), "%s.%s %s", extensionKey, option, whyUnread(option, read))
		}
	}
}

func whyUnread(option string, read []string) string {
	switch {
	case slices.Contains(optionNames[""], option):
		return "has no effect here; set it in x-skein of a volume under the top-level key volumes"
	case option == scheduleKey:
		return "has no effect here; set it in x-skein of a service"
	case slices.Contains(updateOptionNames, option):
		return `has no effect here; it belongs inside update, as in "update: {mode: auto, min_age: 1d}"`
	case slices.Contains(trialOptionNames, option):
		return `has no effect here; it belongs inside trial at the top of the file, as in "trial: {settle: 30s}"`
	case option == traefikKey, option == discoveryKey, option == trialKey, option == updateKey:
		return "has no effect here; set it in x-skein at the top of the file"
	}
	if near := textutil.Nearest(option, read); near != "" {
		return "has no effect; did you mean " + near + "?"
	}
	return "has no effect, because it is an unknown option"
}

func (c *converter) warnMisspelledExtension(extensions types.Extensions, path ...string) {
	for _, key := range sortedKeys(extensions) {
		if key != extensionKey && distance(strings.ToLower(key), extensionKey) <= 2 {
			c.warn(c.sources.at(append(slices.Clone(path), key)...), "%s has no effect; did you mean %s?", key, extensionKey)
		}
	}
}
