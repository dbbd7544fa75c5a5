package compose

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// An EnvStore gives the converter access to the variables that a project has in the cluster.
type EnvStore interface {
	// Record returns the data of the Secret labeled [EnvRecord], or nil if there is none.
	Record(ctx context.Context, namespace string) (map[string][]byte, error)
	// Workloads returns the project's Deployments, DaemonSets and Jobs.
	Workloads(ctx context.Context, namespace string) ([]Object, error)
	// Unchanged returns those of services whose Pods would not be replaced if m were applied. It may
	// modify m.
	Unchanged(ctx context.Context, m *Manifest, services []string) ([]string, error)
}

// RecordName is the name of the Secret labeled [EnvRecord]. The converter generates no other name
// with a dot for a Secret.
const RecordName = "compose.env"

// The keys of that Secret.
const (
	recordKeyKey    = "key"
	recordInputsKey = "inputs"
)

// An envRecord holds what an apply read from the shell and from env files, so that a later apply can
// do without them.
type envRecord struct {
	Values map[string]string `json:"values,omitempty"` // only the variables that the project uses
	Files  map[string]string `json:"files,omitempty"`  // the text of each env_file, by its path as written
	Unset  []string          `json:"unset,omitempty"`  // used, but known to have no value
	// Definitions holds the statement of .env for each value that is built from other variables.
	Definitions map[string]string `json:"definitions,omitempty"`
	// Unused lists the Values and Files that the apply has kept although it did not have them.
	Unused []string `json:"unused,omitempty"`
	// Included lists the variables that only the env file of an included project sets. Their values
	// are not stored, because they would then also apply outside that project.
	Included []string `json:"included,omitempty"`
	Warned   []string `json:"warned,omitempty"` // the subjects of warnings that are printed only once
}

// fetch reads the project's record and key, unless it has done so already. A project without a
// record gets a new key.
func (e *projectEnv) fetch(ctx context.Context, namespace string) error {
	if e.key != "" {
		return nil
	}
	data, err := e.options.Env.Record(ctx, namespace)
	if err != nil {
		return err
	}

	e.hasRecord = data != nil
	e.key = string(data[recordKeyKey])
	if e.key == "" {
		e.key = rand.Text()
	}
	e.stored, err = decodeRecord(data, namespace)
	return err
}

func decodeRecord(data map[string][]byte, namespace string) (record envRecord, _ error) {
	if inputs := data[recordInputsKey]; inputs != nil {
		if err := json.Unmarshal(inputs, &record); err != nil {
			return record, fmt.Errorf("decode secret/%s in namespace %s: %w", RecordName, namespace, err)
		}
	}
	return record, nil
}

// RevertedInputs returns the variables and env files that have changed in the cluster since the
// conversion, and that applying m would change back. data is the current result of [EnvStore.Record].
func (m *Manifest) RevertedInputs(data map[string][]byte) ([]string, error) {
	if m.writtenRecord.Values == nil { // the manifest has no record
		return nil, nil
	}
	current, err := decodeRecord(data, m.Project)
	if err != nil {
		return nil, err
	}

	reverted := func(read, written, current map[string]string) []string {
		return slices.DeleteFunc(sortedKeys(current), func(name string) bool {
			return sameEntry(current, read, name) || !sameEntry(written, read, name)
		})
	}
	return slices.Concat(
		reverted(m.readRecord.Values, m.writtenRecord.Values, current.Values),
		reverted(m.readRecord.Files, m.writtenRecord.Files, current.Files),
	), nil
}

// sameEntry reports whether two maps have the same value for key, or both lack it.
func sameEntry(a, b map[string]string, key string) bool {
	first, inA := a[key]
	second, inB := b[key]
	return inA == inB && first == second
}

// withPrivateValues converts the project again with its private values in Secrets, and adds the
// project's record. c has converted the project without refusals.
func (c *converter) withPrivateValues(ctx context.Context, newConverter func() *converter) (*converter, error) {
	e := c.env
	var private []string
	for _, group := range c.groups() {
		if slices.ContainsFunc(group, c.hasPrivateValues) {
			private = append(private, group[0].Name)
		}
	}
	if len(private) == 0 && !e.hasInputs() && !c.hasFileVersions() {
		return c, nil
	}
	if err := e.fetch(ctx, c.namespace); err != nil {
		return nil, err
	}

	convert := func(exposed []string) *converter {
		e.hidden = map[string]bool{}
		for _, service := range private {
			e.hidden[service] = !slices.Contains(exposed, service)
		}
		next := newConverter()
		next.images = c.images
		next.convert()
		next.out.Warnings = c.out.Warnings
		return next
	}
	exposed, err := e.exposedServices(ctx, c.namespace, private, convert)
	if err != nil {
		return nil, err
	}

	next := convert(exposed)
	next.addRecord(exposed)
	return next, nil
}

// exposedServices returns those of the services in private that keep their values in the Pod
// template, because they already run that way and nothing else replaces their Pods.
func (e *projectEnv) exposedServices(ctx context.Context, namespace string, private []string, convert func(exposed []string) *converter) ([]string, error) {
	if len(private) == 0 {
		return nil, nil
	}
	stored, err := e.options.Env.Workloads(ctx, namespace)
	if err != nil {
		return nil, err
	}
	exposed := slices.DeleteFunc(slices.Clone(private), func(service string) bool {
		isExposed := func(o Object) bool { return o.App() == objectName(service) && !o.HidesValues() }
		return service == e.options.Service || !slices.ContainsFunc(stored, isExposed) // "run" creates a new Pod
	})

	// Moving the values of a service also replaces the services that restart with it.
	for len(exposed) > 0 {
		unchanged, err := e.options.Env.Unchanged(ctx, convert(exposed).out, exposed)
		if err != nil {
			return nil, err
		}
		if len(unchanged) == len(exposed) {
			break
		}
		exposed = unchanged
	}
	return exposed, nil
}

// addRecord adds the Secret with the project's key and inputs. It also warns about the values that
// stay visible, unless an earlier apply has.
func (c *converter) addRecord(exposed []string) {
	e := c.env
	record := e.record()
	isNew := func(subject string) bool {
		record.Warned = append(record.Warned, subject)
		return !slices.Contains(e.stored.Warned, subject)
	}

	for _, name := range sortedKeys(record.Values) {
		if note, ok := c.visibleCredential(name, record.Values[name]); ok && isNew("variable/"+name) {
			c.out.Warnings = append(c.out.Warnings, note)
		}
	}
	var services []string
	for _, service := range exposed {
		if isNew("service/" + service) {
			services = append(services, service)
		}
	}
	if len(services) > 0 {
		c.warn("", "the view role can still read the variables of %s; they move into a Secret when you next change the service", strings.Join(services, ", "))
	}

	for _, name := range record.Unused {
		if note, ok := e.unusedInput(name); ok && isNew("unused/"+name) {
			c.out.Warnings = append(c.out.Warnings, note)
		}
	}

	if e.hasRecord {
		c.out.ChangedVariables = changedVariables(e.stored, record)
	}
	c.out.readRecord = e.stored
	c.out.writtenRecord = record

	inputs, _ := json.Marshal(record) // strings always encode
	data := map[string][]byte{recordKeyKey: []byte(e.key), recordInputsKey: inputs}
	c.put(c.sources.at(), "v1", secretKind.kind, &corev1.Secret{ObjectMeta: c.meta(RecordName, c.envLabels(EnvRecord)), Data: data})
	c.finish()
}

// record returns the inputs to store. If values are taken from the cluster, this machine may not have
// all inputs, so none is dropped.
func (e *projectEnv) record() envRecord {
	record := envRecord{Values: map[string]string{}, Files: map[string]string{}, Included: sortedKeys(e.included)}
	for name, missing := range e.unset {
		if missing.required {
			record.Unset = append(record.Unset, name)
		}
	}
	for name, text := range e.stored.Files {
		if e.options.EnvFromCluster || e.inactiveFiles[name] {
			record.Files[name] = text
		}
	}
	if e.options.EnvFromCluster {
		maps.Copy(record.Values, e.stored.Values)
		record.Unset = append(record.Unset, e.stored.Unset...)
		record.Included = append(record.Included, e.stored.Included...)
	}
	maps.Copy(record.Values, e.values)
	maps.Copy(record.Files, e.files)
	e.keepUnset(&record)
	record.Definitions = e.definitions(record.Values)

	record.Unset = slices.DeleteFunc(record.Unset, func(name string) bool {
		_, set := record.Values[name]
		return set
	})
	record.Unset = slices.Compact(slices.Sorted(slices.Values(record.Unset)))
	record.Included = slices.Compact(slices.Sorted(slices.Values(record.Included)))
	return record
}
