// Stepcheck reports Go statements that do more than one step on a line: the header of an if or
// switch statement that does more than prepare its condition, and an assignment of unrelated values.
//
// Usage:
//
//	stepcheck FILE...
//
// It reads only syntax, so it checks files with any build tags. It skips generated files. The exit
// status is 1 if it reports a statement, and 2 if it cannot parse a file.
package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io"
	"os"
)

func main() {
	os.Exit(run(os.Args[1:], os.Stderr))
}

func run(paths []string, out io.Writer) int {
	if len(paths) == 0 {
		fmt.Fprintln(out, "usage: stepcheck FILE...")
		return 2
	}

	status := 0
	for _, path := range paths {
		fset := token.NewFileSet()
		file, err := parser.ParseFile(fset, path, nil, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			fmt.Fprintln(out, err)
			return 2
		}
		if ast.IsGenerated(file) {
			continue
		}

		for _, p := range check(file) {
			fmt.Fprintf(out, "%s: %s\n", fset.Position(p.stmt.Pos()), p.message)
			status = 1
		}
	}
	return status
}
