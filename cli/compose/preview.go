package compose

import (
	"encoding/base64"
	"slices"
	"strings"
)

// A MountPoint is a path in the container of a service.
type MountPoint struct{ Container, Path string }

// ClaimsByMount returns the names of the claims that workloads mount.
func ClaimsByMount(workloads []Object) map[MountPoint]string {
	out := map[MountPoint]string{}
	for _, o := range workloads {
		spec := o.podSpec()
		claims := claimsByVolume(spec)
		for _, container := range containersOf(spec) {
			for _, mount := range container.VolumeMounts {
				if claim := claims[mount.Name]; claim != "" {
					out[MountPoint{container.Name, mount.MountPath}] = claim
				}
			}
		}
	}
	return out
}

// An exposedValue is a variable or a file from a Secret that a workload can read.
type exposedValue struct {
	name, value string
	secret      string // the Secret of a file; empty for a variable
}

// exposedValues returns the values of the workloads among objects. If several of the Secrets among them
// have the same name, the last one counts.
func exposedValues(objects []Object) (out []exposedValue) {
	secrets := map[string]object{}
	for _, o := range objects {
		if o.Fields["kind"] == secretKind.kind {
			secrets[o.Name()] = nestedObject(o.Fields, "data")
		}
	}
	read := func(secret, key string) string {
		encoded, _ := secrets[secret][key].(string)
		text, _ := base64.StdEncoding.DecodeString(encoded) // the API and the converter encode it
		return strings.TrimSpace(string(text))
	}

	for _, o := range objects {
		spec := o.podSpec()
		for _, container := range containersOf(spec) {
			for _, variable := range container.Env {
				value := variable.Value
				if secret := secretOf(variable); secret != "" {
					value = read(secret, variable.ValueFrom.SecretKeyRef.Key)
				}
				out = append(out, exposedValue{name: variable.Name, value: value})
			}
		}
		for _, ref := range mountedObjects(spec.Volumes) {
			secret, ok := strings.CutPrefix(ref, "secret/")
			if !ok {
				continue
			}
			for key := range secrets[secret] {
				out = append(out, exposedValue{name: key, value: read(secret, key), secret: secret})
			}
		}
	}
	return out
}

// SharedCredentials returns the sorted names of the project's credentials whose values another project
// uses too, under any name. stored holds the project's existing Secrets, and other holds the other
// project's Secrets and workloads.
func (m *Manifest) SharedCredentials(stored, other []Object) []string {
	theirs := map[string]bool{}
	for _, v := range exposedValues(other) {
		theirs[v.value] = true
	}

	shared := map[string]bool{}
	for _, v := range exposedValues(slices.Concat(stored, m.Objects)) {
		if !theirs[v.value] || plainSetting().MatchString(v.value) {
			continue
		}
		looksSecret := isCredential(v.name, v.value)
		bindMounted := slices.Contains(m.Files, v.secret) || slices.Contains(m.Files, versionSuffix().ReplaceAllString(v.secret, ""))
		switch {
		case v.secret == "" && looksSecret:
			shared[v.name] = true
		case v.secret == "":
		case looksSecret || !bindMounted:
			shared["file "+v.name] = true
		}
	}
	return sortedKeys(shared)
}
