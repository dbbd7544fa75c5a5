package compose

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/compose-spec/compose-go/v2/template"
	"github.com/compose-spec/compose-go/v2/types"
	"go.yaml.in/yaml/v3"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/cli/internal/apifields"
)

// A value is private unless the Compose files spell it out. That covers .env, env_file and the
// shell, and gives the same result on every machine, wherever the value comes from. Private values
// are stored in Secrets, and every hash that depends on them includes the project's random key.

// EnvLabel marks the Secrets that hold private values. They also have the component [Data], so that
// no selector prunes a Secret that an earlier revision needs.
const (
	EnvLabel = "compose.skein.dev/env"
	// EnvValues is the label's value on a Secret that containers use. The name of such a Secret
	// depends on its contents.
	EnvValues = "values"
	// EnvRecord is the label's value on the Secret that holds the project's key and inputs.
	EnvRecord = "record"
)

// privateEnvAnnotation marks a Pod template that reveals no private value.
const privateEnvAnnotation = "compose.skein.dev/private-env"

// HidesValues reports whether a workload keeps its private values in Secrets.
func (o Object) HidesValues() bool {
	return nestedObject(o.Template(), "metadata", "annotations")[privateEnvAnnotation] != nil
}

// EnvSecrets returns the Secrets that a workload's variables refer to, in the form secret/NAME.
func (o Object) EnvSecrets() (refs []string) {
	for _, container := range containersOf(o.podSpec()) {
		for _, variable := range container.Env {
			if name := secretOf(variable); name != "" && !slices.Contains(refs, "secret/"+name) {
				refs = append(refs, "secret/"+name)
			}
		}
	}
	return refs
}

// secretOf returns the name of the Secret that an entry of env refers to, or "".
func secretOf(variable corev1.EnvVar) string {
	if variable.ValueFrom == nil || variable.ValueFrom.SecretKeyRef == nil {
		return ""
	}
	return variable.ValueFrom.SecretKeyRef.Name
}

// An assignment is a key with its value, written as "KEY: VALUE" or as the list item "KEY=VALUE".
type assignment struct{ key, value string }

// spellsOut reports whether any Compose file assigns value to key without using a variable.
func (s *sources) spellsOut(key, value string) bool {
	if s.assignments == nil {
		s.assignments = map[assignment]bool{}
		for _, file := range slices.Concat(s.files, s.referenced) {
			documents, _ := parseYAML(file.text) // the loader reports errors
			for _, document := range documents {
				s.addAssignments(document)
			}
		}
	}
	return s.assignments[assignment{key, value}]
}

// addAssignments indexes the assignments below node. It follows only aliases of scalars, because
// the other anchors are indexed where they are defined.
func (s *sources) addAssignments(node *yaml.Node) {
	for i, child := range node.Content {
		s.addAssignments(child)

		text, ok := constantText(child)
		switch {
		case !ok:
		case node.Kind == yaml.MappingNode && i%2 == 1:
			s.assignments[assignment{node.Content[i-1].Value, text}] = true
		case node.Kind == yaml.SequenceNode:
			if key, value, assigns := strings.Cut(text, "="); assigns {
				s.assignments[assignment{key, value}] = true
			}
		}
	}
}

// constantText returns the text that a scalar has after loading. ok is false for other nodes, and
// for a scalar that refers to a variable.
func constantText(node *yaml.Node) (text string, ok bool) {
	if node.Kind == yaml.AliasNode {
		node = node.Alias
	}
	var value any
	if node.Kind != yaml.ScalarNode || node.Decode(&value) != nil || value == nil {
		return "", false
	}

	constant := true
	text, err := template.Substitute(fmt.Sprint(value), func(string) (string, bool) {
		constant = false
		return "", true
	})
	return text, constant && err == nil
}

// privateVariables returns the variables of a service that have private values.
func (c *converter) privateVariables(s types.ServiceConfig) map[string]string {
	private := map[string]string{}
	for name, value := range s.Environment {
		if value != nil && !c.sources.spellsOut(name, *value) {
			private[name] = *value
		}
	}
	return private
}

// isPrivateFile reports whether a secret or config takes its contents from variables.
func (c *converter) isPrivateFile(defined types.FileObjectConfig) bool {
	return defined.Environment != "" || defined.Content != "" && !c.sources.spellsOut("content", defined.Content)
}

// hasPrivateValues reports whether a service gets a private value, as a variable or as a file.
func (c *converter) hasPrivateValues(s types.ServiceConfig) bool {
	secrets := slices.ContainsFunc(s.Secrets, func(ref types.ServiceSecretConfig) bool {
		return c.isPrivateFile(types.FileObjectConfig(c.project.Secrets[ref.Source]))
	})
	configs := slices.ContainsFunc(s.Configs, func(ref types.ServiceConfigObjConfig) bool {
		return c.isPrivateFile(types.FileObjectConfig(c.project.Configs[ref.Source]))
	})
	return secrets || configs || len(c.privateVariables(s)) > 0
}

// keyed returns the inputs of a visible hash that describes the workload of a service. It adds the
// project's key if the hash could otherwise be used to test guesses of a private value.
func (c *converter) keyed(service string, values ...any) []any {
	if c.env.hidden[service] {
		return append(values, c.env.key)
	}
	return values
}

// environment returns the env list of a service's container. Each private variable refers to its
// own key, because envFrom would change the order of the variables and skip unusual names.
func (p *pod) environment(s types.ServiceConfig) []corev1.EnvVar {
	list := environment(s.Environment)
	if !p.c.env.hidden[p.group[0].Name] {
		return list
	}
	p.annotations[privateEnvAnnotation] = "true"

	private := p.c.privateVariables(s)
	if len(private) == 0 {
		return list
	}
	data := map[string][]byte{}
	for name, value := range private {
		data[secretKey(name)] = []byte(value)
	}
	secret := p.c.valuesSecret(p.at(s), objectName(s.Name)+"-env", data)

	for i, variable := range list {
		if _, ok := private[variable.Name]; ok {
			ref := &corev1.SecretKeySelector{Key: secretKey(variable.Name)}
			ref.Name = secret
			list[i] = corev1.EnvVar{Name: variable.Name, ValueFrom: &corev1.EnvVarSource{SecretKeyRef: ref}}
		}
	}
	return list
}

var plainVariableName = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^\w[-.\w]{0,200}$`) })

// secretKey returns the key for a variable, whose name may have characters that a key cannot have.
func secretKey(variable string) string {
	if plainVariableName().MatchString(variable) {
		return variable
	}
	return fmt.Sprintf("-%x", sha256.Sum256([]byte(variable)))
}

// privateConfig adds the Secret that replaces the ConfigMap of a config with private contents, and
// returns its name. It returns "" if the config stays in the ConfigMap with the given name.
func (p *pod) privateConfig(source, configMap string, defined types.FileObjectConfig, at string) string {
	if bool(defined.External) || !p.c.isPrivateFile(defined) {
		return ""
	}
	if !p.c.env.hidden[p.group[0].Name] {
		p.c.out.PrivateConfigs = append(p.c.out.PrivateConfigs, configMap)
		return ""
	}
	text, _ := p.c.contents(source, defined, at) // a failure is recorded as a refusal
	return p.c.valuesSecret(at, configMap+"-config", map[string][]byte{fileKey(source): text})
}

// valuesSecret adds a Secret whose name is prefix and a keyed hash of data, and returns that name. A
// changed value therefore changes the Pod template, and an earlier template keeps its values.
func (c *converter) valuesSecret(at, prefix string, data map[string][]byte) string {
	name := c.keyedName(prefix, apifields.EncodeValue(data))

	if id := secretKind.kind + "/" + name; !c.objects[id] {
		c.objects[id] = true
		c.put(at, "v1", secretKind.kind, &corev1.Secret{ObjectMeta: c.meta(name, c.envLabels(EnvValues)), Data: data})
	}
	return name
}

// keyedName returns prefix with a keyed hash of data, which is a map of strings.
func (c *converter) keyedName(prefix string, data any) string {
	text, _ := json.Marshal([]any{prefix, data}) // strings always encode
	mac := hmac.New(sha256.New, []byte(c.env.key))
	_, _ = mac.Write(text) // never fails
	return fmt.Sprintf("%s-%x", prefix, mac.Sum(nil)[:6])
}

func (c *converter) envLabels(role string) map[string]string {
	return map[string]string{PartOf: c.namespace, Component: Data, EnvLabel: role}
}

// minCredential is the length below which a value is likely to appear in a command by coincidence.
const minCredential = 4

// visibleCredential returns a warning if a variable looks like a credential, and its value is part
// of a command, hook or label. ok is false otherwise.
func (c *converter) visibleCredential(name, value string) (_ Note, ok bool) {
	if len(value) < minCredential || !isCredential(name, value) {
		return Note{}, false
	}
	for _, service := range c.project.ServiceNames() {
		s := c.project.Services[service]
		texts := map[string][]string{"command": s.Command, "entrypoint": s.Entrypoint}
		if s.HealthCheck != nil {
			texts["healthcheck"] = s.HealthCheck.Test
		}
		for key, hooks := range map[string][]types.ServiceHook{"post_start": s.PostStart, "pre_stop": s.PreStop} {
			for _, hook := range hooks {
				texts[key] = append(texts[key], hook.Command...)
			}
		}
		for _, label := range allLabels(s) {
			texts["labels"] = append(texts["labels"], label)
		}

		for _, key := range sortedKeys(texts) {
			if slices.ContainsFunc(texts[key], func(text string) bool { return strings.Contains(text, value) }) {
				text := fmt.Sprintf("the view role can read the value of %s in %s; only environment, env_file, secrets and configs are kept secret", name, key)
				return Note{At: c.sources.at("services", service, key), Text: text}, true
			}
		}
	}
	return Note{}, false
}
