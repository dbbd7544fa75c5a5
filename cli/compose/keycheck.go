package compose

import (
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"
)

// A verdict is what the converter does with a key.
type verdict int

const (
	keyHonored verdict = iota // implemented; unsupported values are reported individually
	keyUnused                 // also has no effect under "docker compose up -d" on Linux
	keyWarned                 // ignored with a warning
	keyRefused                // refused, because it restricts the service or the service needs it
)

// decision assigns a verdict to each of keys under each of parents.
type decision struct {
	verdict verdict
	parents []string
	keys    []string
	text    string // the reason for a warning, the hint for a refusal, or a note for the manual

	// Entries in these lists match a scalar by its value, and a map entry by KEY or KEY=VALUE.
	accepted []string // values that match skein's behavior, so they are not reported
	refused  []string // values that are refused, although other values only cause a warning
}

func decide(v verdict, parents, keys, text string) decision {
	return decision{verdict: v, parents: strings.Split(parents, " "), keys: strings.Fields(keys), text: text}
}

func honor(parents, keys string) decision        { return decide(keyHonored, parents, keys, "") }
func unused(parents, keys string) decision       { return decide(keyUnused, parents, keys, "") }
func warn(parents, keys, reason string) decision { return decide(keyWarned, parents, keys, reason) }
func refuse(parents, keys, hint string) decision { return decide(keyRefused, parents, keys, hint) }

func (d decision) withNote(text string) decision {
	d.text = text
	return d
}

func (d decision) except(values string) decision {
	d.accepted = strings.Fields(values)
	return d
}

func (d decision) refusing(values string) decision {
	d.refused = strings.Fields(values)
	return d
}

// paths returns the full paths of the decision's keys.
func (d decision) paths() []string {
	var out []string
	for _, parent := range d.parents {
		for _, key := range d.keys {
			out = append(out, joinKey(parent, key))
		}
	}
	return out
}

func joinKey(parent, key string) string {
	if parent == "" {
		return key
	}
	return parent + "." + key
}

// decisionsByKey indexes decisions by path.
var decisionsByKey = sync.OnceValue(func() map[string]decision {
	index := map[string]decision{}
	for _, d := range decisions {
		for _, path := range d.paths() {
			index[path] = d
		}
	}
	return index
})

// keyFields returns the fields of a compose-go struct that are keys of the file, by key.
func keyFields(t reflect.Type) map[string]reflect.StructField {
	fields := map[string]reflect.StructField{}
	for _, f := range reflect.VisibleFields(t) {
		name, _, _ := strings.Cut(f.Tag.Get("yaml"), ",")
		if f.Anonymous || !f.IsExported() || name == "-" || f.Tag.Get("json") == "-" {
			continue
		}
		if name == "" {
			name = strings.ToLower(f.Name)
		}
		fields[name] = f
	}
	return fields
}

// checkKeys reports every key that the project sets and the converter does not honor. Like Compose,
// it skips services in inactive profiles and top-level resources that no service uses.
func (c *converter) checkKeys() {
	c.checkValue(reflect.ValueOf(c.project.WithoutUnnecessaryResources()), "", nil)
}

// checkValue checks the keys nested in v. pattern is the key of v as written in decisions, and path
// is the location of v in the file.
func (c *converter) checkValue(v reflect.Value, pattern string, path []string) {
	v = reflect.Indirect(v)
	switch v.Kind() {
	case reflect.Slice:
		for i := range v.Len() {
			c.checkValue(v.Index(i), pattern, append(slices.Clip(path), strconv.Itoa(i)))
		}
	case reflect.Map:
		for name, item := range v.Seq2() {
			c.checkValue(item, pattern+".*", append(slices.Clip(path), name.String()))
		}
	case reflect.Struct:
		fields := keyFields(v.Type())
		for _, key := range sortedKeys(fields) {
			c.checkKey(v.FieldByIndex(fields[key].Index), joinKey(pattern, key), append(slices.Clip(path), key))
		}
	default:
	}
}

func (c *converter) checkKey(v reflect.Value, pattern string, path []string) {
	if !c.isSet(v, path) {
		return
	}
	d, decided := decisionsByKey()[pattern]
	switch {
	case !decided:
		c.refuse(c.sources.at(path...), "", "%s is not supported", shortKey(pattern))
	case d.verdict == keyHonored:
		c.checkValue(v, pattern, path)
	case d.verdict != keyUnused:
		c.report(d, reflect.Indirect(v), shortKey(pattern), path)
	}
}

// isSet reports whether a key has a non-default value.
func (c *converter) isSet(v reflect.Value, path []string) bool {
	switch {
	case v.Kind() == reflect.Map, v.Kind() == reflect.Slice:
		return v.Len() > 0
	case len(path) == 3 && path[2] == "name": // the loader sets a default name on every top-level resource
		return v.String() != path[1] && v.String() != c.project.Name+"_"+path[1]
	}
	return !v.IsZero()
}

// report emits the warning or refusal for a key, unless the decision accepts its value.
func (c *converter) report(d decision, v reflect.Value, key string, path []string) {
	emit := func(subject string, path []string, values ...string) {
		matches := func(value string) bool { return slices.Contains(values, value) }
		at := c.sources.at(path...)
		switch {
		case slices.ContainsFunc(d.accepted, matches):
		case d.verdict == keyRefused:
			c.refuse(at, d.text, "%s is not supported", subject)
		case slices.ContainsFunc(d.refused, matches):
			c.refuse(at, "remove it: "+d.text, "%s is not supported", subject)
		default:
			c.warn(at, "%s is ignored: %s", subject, d.text)
		}
	}
	switch {
	case len(d.accepted)+len(d.refused) == 0:
		emit(key, path)
	case v.Kind() == reflect.Map:
		for name, value := range v.Seq2() {
			emit(key+"."+name.String(), append(slices.Clip(path), name.String()), name.String(), name.String()+"="+value.String())
		}
	default:
		value := fmt.Sprint(v.Interface())
		emit(key+": "+value, path, value)
	}
}

// shortKey returns a key in the form used in messages, without the "services" prefix and without
// user-chosen names.
func shortKey(pattern string) string {
	return strings.ReplaceAll(strings.TrimPrefix(pattern, svc+"."), ".*", "")
}

// unknownKeyHint returns the hint for a key that compose-go's schema rejects. path is dotted, as in
// "services.web.comand".
func unknownKeyHint(path string) string {
	words := strings.Split(path, ".")
	parent, typed := words[:len(words)-1], words[len(words)-1]
	matches := func(pattern, word string) bool { return pattern == "*" || pattern == word }
	parent = slices.DeleteFunc(parent, func(word string) bool {
		_, err := strconv.Atoi(word)
		return err == nil
	})
	hint := ""
	bestDistance := len(typed)/2 + 1
	for _, pattern := range sortedKeys(decisionsByKey()) {
		keys := strings.Split(pattern, ".")
		key := keys[len(keys)-1]
		if !slices.EqualFunc(keys[:len(keys)-1], parent, matches) {
			continue
		}
		d := decisionsByKey()[pattern]
		if key == typed && d.verdict == keyRefused {
			return d.text
		}
		if n := distance(typed, key); n > 0 && n < bestDistance && d.verdict != keyRefused {
			hint = "did you mean " + key + "?"
			bestDistance = n
		}
	}
	return hint
}
