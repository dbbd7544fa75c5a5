// Package traefik finds the host names that Traefik's default rule gives to containers, so that the check
// after a move can request them. A wrong name does no harm, because it gets status 404 on both sides.
package traefik

import (
	"cmp"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"text/template"
	"unicode"

	"go.yaml.in/yaml/v3"

	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/project/proxylabel"
)

// builtinRule applies if the configuration has no rule.
const builtinRule = "Host(`{{ normalize .Name }}`)"

// DefaultRule returns the rule in the flags, the variables or the mounted configuration file of a Traefik
// container. It returns "" for another program.
func DefaultRule(c dockerengine.Container) string {
	if !strings.Contains(path.Base(c.Config.Image), "traefik") {
		return ""
	}

	args := slices.Concat(c.Config.Entrypoint, c.Config.Cmd)
	files := []string{setting(args, "--configfile")}
	for _, extension := range []string{"toml", "yaml", "yml"} {
		files = append(files, "/etc/traefik/traefik."+extension, "/traefik."+extension)
	}
	for _, file := range files {
		if text, found := readMounted(c, file); found {
			return cmp.Or(ruleIn(text), builtinRule) // Traefik then ignores flags and variables
		}
	}
	return cmp.Or(setting(args, "--providers.docker.defaultrule"), setting(c.Config.Env, "traefik_providers_docker_defaultrule"), builtinRule)
}

// setting returns the value of a NAME=VALUE entry. Traefik ignores the case of names.
func setting(entries []string, name string) string {
	for _, entry := range entries {
		if key, value, _ := strings.Cut(entry, "="); strings.EqualFold(key, name) {
			return value
		}
	}
	return ""
}

// readMounted returns a container's file, if a mount provides it.
func readMounted(c dockerengine.Container, file string) (text []byte, found bool) {
	const maxSize = 1 << 20
	for _, m := range c.Mounts {
		rest, err := filepath.Rel(m.Destination, file)
		if err != nil || !filepath.IsLocal(rest) {
			continue
		}

		onHost := filepath.Join(m.Source, rest)
		info, err := os.Stat(onHost)
		if err == nil && info.Mode().IsRegular() && info.Size() <= maxSize {
			text, err := os.ReadFile(onHost)
			return text, err == nil
		}
	}
	return nil, false
}

var tomlRule = regexp.MustCompile(`(?im)^\s*defaultRule\s*=(.*)$`)

// ruleIn returns the rule in a YAML or TOML file, or "".
func ruleIn(text []byte) (rule string) {
	if line := tomlRule.FindSubmatch(text); line != nil {
		_ = yaml.Unmarshal(line[1], &rule) // TOML quotes a line as YAML does; otherwise there is no rule
		return rule
	}

	var config struct {
		Providers struct{ Docker map[string]any }
	}
	_ = yaml.Unmarshal(text, &config) // an error leaves no rule
	for key, value := range config.Providers.Docker {
		if strings.EqualFold(key, "defaultRule") {
			rule, _ = value.(string)
		}
	}
	return rule
}

func normalize(name string) string {
	return strings.Join(strings.FieldsFunc(name, func(r rune) bool { return !unicode.IsLetter(r) && !unicode.IsNumber(r) }), "-")
}

// functions are those of Traefik's templates that commonly derive a host name.
var functions = template.FuncMap{
	"normalize":  normalize,
	"lower":      strings.ToLower,
	"default":    func(fallback, text string) string { return cmp.Or(text, fallback) },
	"replace":    func(old, replacement, text string) string { return strings.ReplaceAll(text, old, replacement) },
	"trimPrefix": func(prefix, text string) string { return strings.TrimPrefix(text, prefix) },
	"trimSuffix": func(suffix, text string) string { return strings.TrimSuffix(text, suffix) },
	"splitList":  func(separator, text string) []string { return strings.Split(text, separator) },
	"first":      func(list []string) string { return list[0] },
}

// Host returns the first host name that a default rule gives to a container, or "".
func Host(rule string, c dockerengine.Container) (string, error) {
	if !usesDefaultRule(c) {
		return "", nil
	}
	parsed, err := template.New("defaultRule").Funcs(functions).Parse(rule)
	if err != nil {
		return "", err
	}

	var text strings.Builder
	name := normalize(dockerengine.Service(c) + "_" + c.Config.Labels[dockerengine.LabelProject])
	if err := parsed.Execute(&text, map[string]any{"Name": name, "ContainerName": c.Name, "Labels": c.Config.Labels}); err != nil {
		return "", err
	}
	return proxylabel.Parse(map[string]string{"traefik.http.routers.default.rule": text.String()}).HostOf(0), nil
}

// usesDefaultRule reports whether a container may have an HTTP router without a rule.
func usesDefaultRule(c dockerengine.Container) bool {
	hasRule := map[string]bool{} // by router
	sections := map[string]bool{}
	for key, value := range c.Config.Labels {
		rest, isTraefiks := strings.CutPrefix(strings.ToLower(key), "traefik.")
		if !isTraefiks {
			continue
		}
		if rest == "enable" && strings.EqualFold(value, "false") {
			return false
		}

		section, _, _ := strings.Cut(rest, ".")
		sections[section] = true
		if option, isRouter := strings.CutPrefix(rest, "http.routers."); isRouter {
			router, name, _ := strings.Cut(option, ".")
			hasRule[router] = hasRule[router] || name == "rule"
		}
	}

	for _, has := range hasRule {
		if !has {
			return true
		}
	}
	switch {
	case len(hasRule) > 0:
		return false
	case sections["tcp"], sections["udp"]:
		return sections["http"]
	}
	return len(sections) > 0 || exposesWebPort(c)
}

// exposesWebPort keeps the check from sending HTTP to a database. Traefik forwards to the lowest port.
func exposesWebPort(c dockerengine.Container) bool {
	var ports []uint16
	for port := range c.Config.ExposedPorts {
		ports = append(ports, port.Num())
	}
	return len(ports) > 0 && slices.Contains([]uint16{80, 3000, 5000, 8000, 8080}, slices.Min(ports))
}
