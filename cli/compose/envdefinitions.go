package compose

import (
	"maps"
	"regexp"
	"slices"
	"sync"

	"github.com/compose-spec/compose-go/v2/dotenv"
	"github.com/compose-spec/compose-go/v2/types"
)

// A definition is a statement of .env that refers to other variables, such as URL=db://${PASSWORD}@db.
// It is stored beside its result, so that the result follows when CI overrides one of its inputs.

// envStatement matches a statement of an env file, whose quoted value may span lines. compose-go returns
// only the results.
var envStatement = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`(?m)^\x{feff}?[ \t]*(?:export[ \t]+)?(([\w.-]+)[ \t]*[=:][ \t]*(?:"(?s:\\.|[^"\\])*"|'(?s:\\.|[^'\\])*'|.*))`)
})

// machineVariables are set on most machines, so a different value is not meant as an override.
var machineVariables = []string{"HOME", "HOSTNAME", "LANG", "LOGNAME", "PATH", "PWD", "SHELL", "TMPDIR", "USER"}

// evaluate returns the result of a variable's definition, and the variables that it has read. A
// definition that fails has no inputs.
func evaluate(name, definition string, values types.Mapping) (result string, inputs []string) {
	results, err := dotenv.UnmarshalWithLookup(definition, func(input string) (string, bool) {
		inputs = append(inputs, input)
		return values.Resolve(input)
	})
	if err != nil {
		return "", nil
	}
	return results[name], inputs
}

// definitions returns the definitions to store with values. One that does not give its variable's value
// has been overridden.
func (e *projectEnv) definitions(values map[string]string) map[string]string {
	all := map[string]string{}
	maps.Copy(all, e.stored.Definitions)
	for _, path := range e.settings.EnvFiles {
		text, _ := readEnvFile(path)
		for _, match := range envStatement().FindAllStringSubmatch(text, -1) {
			all[match[2]] = match[1]
		}
	}

	maps.DeleteFunc(all, func(name, definition string) bool {
		value, used := values[name]
		result, inputs := evaluate(name, definition, values)
		perMachine := slices.ContainsFunc(inputs, func(input string) bool { return slices.Contains(machineVariables, input) })
		return !used || len(inputs) == 0 || result != value || perMachine
	})
	return all
}

// rebuild evaluates the definitions of the selected variables again, and updates values.
func (r envRecord) rebuild(values map[string]string, selected func(name string) bool) {
	names := slices.DeleteFunc(sortedKeys(r.Definitions), func(name string) bool { return !selected(name) })
	for range names { // a definition may refer to one that sorts after it
		before := maps.Clone(values)
		for _, name := range names {
			if result, inputs := evaluate(name, r.Definitions[name], values); len(inputs) > 0 {
				values[name] = result
			}
		}
		if maps.Equal(before, values) {
			return
		}
	}
}

// addStoredValues adds the stored variables that are not set locally to e.settings.
func (e *projectEnv) addStoredValues() (err error) {
	local := e.settings.Environment
	isMissing := func(name string) bool {
		_, set := local.Resolve(name)
		return !set
	}

	// The local .env and the stored definitions may refer to each other's results.
	values := e.stored.Values
	for range len(e.stored.Definitions) + 1 {
		options := e.options
		options.Environ = slices.Clone(options.Environ)
		for name := range e.stored.Values {
			if isMissing(name) {
				options.Environ = append(options.Environ, name+"="+values[name])
			}
		}
		if e.settings, err = newLoadSettings(e.input, options); err != nil {
			return err
		}

		values = maps.Clone(e.settings.Environment)
		e.stored.rebuild(values, isMissing)
		if maps.Equal(values, e.settings.Environment) {
			break
		}
	}

	for name, definition := range e.stored.Definitions {
		_, inputs := evaluate(name, definition, values)
		for _, variable := range append(inputs, name) {
			e.use(variable)
		}
	}
	return nil
}
