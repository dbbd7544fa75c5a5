// Package commandtree describes a program's command-line interface as text, so that a test can
// detect commands and flags that a later build removes or changes.
package commandtree

import (
	"fmt"
	"reflect"
	"strings"

	"github.com/urfave/cli/v2"
)

// Facts returns one line for each command and alias. For each flag it returns lines with the type
// and default, the short names and the environment variables. A build that only adds lines is
// compatible with earlier builds; one that removes a line is not.
func Facts(app *cli.App) []string {
	facts := flagFacts(app.Name, app.Flags)
	var walk func(parent string, commands []*cli.Command)
	walk = func(parent string, commands []*cli.Command) {
		for _, c := range commands {
			name := parent + " " + c.Name
			facts = append(facts, name)
			for _, alias := range c.Aliases {
				facts = append(facts, parent+" "+alias+" is "+name)
			}
			facts = append(facts, flagFacts(name, c.Flags)...)
			walk(name, c.Subcommands)
		}
	}
	walk(app.Name, app.Commands)
	return facts
}

func flagFacts(command string, flags []cli.Flag) []string {
	var facts []string
	for _, flag := range flags {
		names := flag.Names()
		name := command + " --" + names[0]
		kind := strings.TrimSuffix(reflect.TypeOf(flag).Elem().Name(), "Flag")
		facts = append(facts, fmt.Sprintf("%s: %s, else %q", name, kind, defaultValue(flag)))
		for _, other := range names[1:] {
			facts = append(facts, command+" -"+other+" is --"+names[0])
		}
		if documented, ok := flag.(cli.DocGenerationFlag); ok {
			for _, variable := range documented.GetEnvVars() {
				facts = append(facts, name+": "+variable+" sets it")
			}
		}
	}
	return facts
}

// defaultValue returns the flag's default value as a string.
func defaultValue(flag cli.Flag) string {
	if value := reflect.ValueOf(flag).Elem().FieldByName("Value"); value.IsValid() && (value.Kind() != reflect.Pointer || !value.IsNil()) {
		return fmt.Sprint(value.Interface())
	}
	return ""
}
