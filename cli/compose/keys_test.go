package compose

import (
	"fmt"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/compose-spec/compose-go/v2/schema"
	"github.com/compose-spec/compose-go/v2/types"
	"github.com/google/go-cmp/cmp"
	"go.yaml.in/yaml/v3"
)

// libraryKeys returns the path of every field of compose-go's model.
func libraryKeys(t reflect.Type, pattern string) []string {
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice:
		return libraryKeys(t.Elem(), pattern)
	case reflect.Map:
		return libraryKeys(t.Elem(), pattern+".*")
	case reflect.Struct:
		var keys []string
		for key, field := range keyFields(t) {
			keys = append(append(keys, joinKey(pattern, key)), libraryKeys(field.Type, joinKey(pattern, key))...)
		}
		return keys
	default:
		return nil
	}
}

// specificationKeys returns the path of every key in the JSON schema, including the keys that the
// loader consumes, such as include.
func specificationKeys() []string {
	var keys []string
	for _, path := range schema.AttributePaths() {
		key := strings.ReplaceAll(string(path), ".[]", "")
		// external.name is the old spelling of name; the loader rewrites it.
		if !strings.HasSuffix(key, "*") && !strings.HasSuffix(key, ".external.name") {
			keys = append(keys, key)
		}
	}
	return keys
}

func TestEveryKeyHasOneDecision(t *testing.T) {
	t.Parallel()
	keys := slices.Concat(libraryKeys(reflect.TypeFor[types.Project](), ""), specificationKeys())
	slices.Sort(keys)
	covered := func(key string) bool {
		for parent, d := range decisionsByKey() {
			if parent == key || d.verdict != keyHonored && strings.HasPrefix(key, parent+".") {
				return true
			}
		}
		return false
	}
	for _, key := range slices.Compact(slices.Clone(keys)) {
		if !covered(key) {
			t.Errorf("%s has no decision in keys.go", key)
		}
	}
	seen := map[string]bool{}
	for _, d := range decisions {
		for _, key := range d.paths() {
			if seen[key] {
				t.Errorf("%s has two decisions", key)
			}

			seen[key] = true
			if !slices.Contains(keys, key) {
				t.Errorf("%s has a decision, but is not a key", key)
			}
		}
	}
}

// sampleValues holds a valid YAML value for each key that does not accept "1". A key is looked up
// by its last two path segments, then by its last one.
var sampleValues = map[string]string{
	"jobs": "{y: {image: x, triggers: {manual: true}}}", "models": "{x: {model: x}}", "*.models": "[x]",
	"pull_refresh_after": "1h", "privileged": "true", "environment": "{A: b}", "pre_start": "[{command: x}]",
	"provider": "{type: x}", "options": "{a: b}", "driver_opts": "{a: b}", "labels": "{a: b}", "storage_opt": "{size: 1G}",
	"delay": "1s", "window": "1s", "monitor": "1s", "start_period": "1s", "start_interval": "1s", "oom_kill_disable": "true",
	"weight_device": "[{path: /dev/x, weight: 10}]", "device_read_bps": "[{path: /dev/x, rate: 1}]",
	"device_read_iops": "[{path: /dev/x, rate: 1}]", "device_write_bps": "[{path: /dev/x, rate: 1}]",
	"device_write_iops": "[{path: /dev/x, rate: 1}]", "gpus": "all", "rollback_config": "{parallelism: 1}",
	"devices": "[{capabilities: [gpu]}]", "generic_resources": "[{discrete_resource_spec: {kind: x, value: 1}}]",
	"cgroup": "host", "credential_spec": "{file: x}", "device_cgroup_rules": "['c 1:3 r']", "use_api_socket": "true",
	"external_links": "[x]", "link_local_ips": "[169.254.0.1]", "priority": "1", "gw_priority": "1", "umask": "63", "tmpfs.mode": "1", "weight": "10",
	"use_service_name_alias": "false", "enable_ipv4": "false", "enable_ipv6": "true", "aux_addresses": "{a: 10.0.0.9}",
	"image": "{subpath: x}", "recursive": "disabled", "log_opt": "{a: b}", "ipv4_address": "10.0.0.2", "ipv6_address": "'fd00::2'",
}

// projectWith returns a Compose file that sets one key, and the line of that key.
func projectWith(t *testing.T, key, value string) (text string, line int) {
	t.Helper()
	service := object{"image": "x", "networks": object{"x": object{}}, "volumes": []any{object{"type": "volume", "source": "x", "target": "/x"}}}
	file := object{"services": object{"x": service}, "networks": object{"x": object{}}, "volumes": object{"x": object{}}}
	for _, section := range []string{"secrets", "configs"} {
		service[section] = []any{object{"source": "x"}}
		file[section] = object{"x": object{"file": "./keys.go"}}
	}
	for _, hook := range []string{"post_start", "pre_stop"} {
		service[hook] = []any{object{"command": "x"}}
	}
	if strings.Contains(key, ".build.") {
		service["build"] = object{"secrets": []any{object{"source": "x"}}}
	}
	if strings.HasSuffix(key, "models") {
		service["models"] = []any{"x"}
		file["models"] = object{"x": object{"model": "x"}}
	}
	if strings.Contains(key, ".ipam.config.") {
		file["networks"] = object{"x": object{"ipam": object{"config": []any{object{}}}}}
	}
	words := strings.Split(strings.ReplaceAll(key, "*", "x"), ".")
	parent := file
	for _, word := range words[:len(words)-1] {
		if list, ok := parent[word].([]any); ok {
			parent = nestedObject(list[0])
			continue
		}
		if parent[word] == nil {
			parent[word] = object{}
		}
		parent = nestedObject(parent, word)
	}
	parent[words[len(words)-1]] = "VALUE"
	data, err := yaml.Marshal(file)
	if err != nil {
		t.Fatal(err)
	}
	before, after, _ := strings.Cut(string(data), "VALUE")
	return before + value + after, strings.Count(before, "\n") + 1
}

func TestUnsupportedKeysReportedWithLine(t *testing.T) {
	t.Parallel()
	check := func(t *testing.T, key, value, kind, text string) {
		t.Helper()
		file, line := projectWith(t, key, value)
		got := convertToText(t, Options{Files: []string{Stdin}, Texts: map[string][]byte{Stdin: []byte(file)}, Name: "x"})
		last := key[strings.LastIndexByte(key, '.')+1:]
		want := fmt.Sprintf(`(?m)^%s: stdin:%d: .*%s.*(\n  hint: )?.*%s`, kind, line, last, regexp.QuoteMeta(text))
		if reported := regexp.MustCompile(want).MatchString(got); reported != (text != "") {
			notes, _, _ := strings.Cut(got, "--- #")
			t.Errorf("%s: %s: match of %s = %v, want the opposite; output:\n%s", key, value, want, reported, notes)
		}
	}
	for _, d := range decisions {
		kind := map[verdict]string{keyWarned: "warning", keyRefused: "refused"}[d.verdict]
		if kind == "" {
			continue
		}
		for _, key := range d.paths() {
			t.Run(key, func(t *testing.T) {
				t.Parallel()
				words := strings.Split(key, ".")
				value := `"1"`
				for _, suffix := range []string{words[len(words)-1], strings.Join(words[max(0, len(words)-2):], ".")} {
					if sample, ok := sampleValues[suffix]; ok {
						value = sample
					}
				}
				check(t, key, value, kind, d.text)
				asYAML := func(entry string) string {
					name, setting, _ := strings.Cut(entry, "=")
					if strings.HasPrefix(value, "{") {
						return fmt.Sprintf("{%s: %q}", name, setting)
					}
					return entry
				}
				for _, entry := range d.accepted {
					check(t, key, asYAML(entry), "(warning|refused)", "")
				}
				for _, entry := range d.refused {
					check(t, key, asYAML(entry), "refused", d.text)
				}
			})
		}
	}
}

const referenceIntro = `# Compose keys

<!-- Generated by "go test ./cli/compose -run Reference -update". Do not edit. -->

Every key in the Compose specification is supported, ignored with a warning, or rejected. Warnings
and errors include the line number. [Compose behavior](compose.md) describes what the supported keys do.

To read the tables:

* A key belongs to a service, as ~image~ does. A key that starts with ~/~ is at the top level of the file.
* ~*~ stands for any name. ~/volumes.*.name~ is the key ~name~ of any top-level volume.
* Braces list several keys. ~build.{provenance, sbom}~ stands for ~build.provenance~ and ~build.sbom~.
* *Accepted* lists the values that match skein's behavior. They cause no warning and no error.
* *Rejected* lists the values that cause an error, although the key's other values only cause a warning.
`

// reference renders decisions as a page of the manual.
func reference() string {
	code := func(words []string) string { return "~" + strings.Join(words, "~, ~") + "~" }
	parentName := func(parent string) string {
		if rest, ok := strings.CutPrefix(parent+".", svc+"."); ok {
			return rest
		}
		return "/" + strings.TrimPrefix(parent+".", ".")
	}
	rows := map[verdict]string{}
	plain := map[string][]string{}
	for _, d := range decisions {
		var names []string
		for _, parent := range d.parents {
			switch name := parentName(parent); {
			case d.verdict == keyHonored && d.text == "":
				plain[name] = append(plain[name], d.keys...)
			case len(d.keys) > 1 && name != "":
				names = append(names, name+"{"+strings.Join(d.keys, ", ")+"}")
			default:
				names = append(names, name+strings.Join(d.keys, "~, ~"))
			}
		}
		text := d.text
		if len(d.accepted) > 0 {
			text += ". Accepted: " + code(d.accepted)
		}
		if len(d.refused) > 0 {
			text += ". Rejected: " + code(d.refused)
		}
		switch {
		case d.verdict == keyUnused:
			rows[d.verdict] += "* " + code(names) + "\n"
		case len(names) > 0:
			rows[d.verdict] += "| " + code(names) + " | " + text + " |\n"
		}
	}
	page := referenceIntro + "\n## Supported\n\n| Parent | Keys |\n|---|---|\n"
	for _, parent := range sortedKeys(plain) {
		name := "a service"
		if parent != "" {
			name = "~" + strings.TrimSuffix(parent, ".") + "~"
		}
		page += "| " + name + " | " + code(slices.Sorted(slices.Values(plain[parent]))) + " |\n"
	}
	page += "\n## Supported with limits\n\n| Key | Limit |\n|---|---|\n" + rows[keyHonored] +
		"\n## Ignored with a warning\n\n| Key | Reason |\n|---|---|\n" + rows[keyWarned] +
		"\n## Rejected\n\n| Key | Alternative |\n|---|---|\n" + rows[keyRefused] +
		"\n## No effect\n\nThese keys do not change what ~docker compose up -d~ runs on Linux without SELinux, so they are\nignored without a warning.\n\n" + rows[keyUnused]
	return strings.ReplaceAll(page, "~", "`")
}

func TestKeyReferenceIsCurrent(t *testing.T) {
	const page = "../../docs/reference/compose-keys.md"
	if *update {
		if err := os.WriteFile(page, []byte(reference()), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	got, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(reference(), string(got)); diff != "" {
		t.Errorf("run \"go test ./cli/compose -run Reference -update\" (-want +got):\n%s", diff)
	}
}
