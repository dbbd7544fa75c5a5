package main

import (
	"go/ast"
	"go/token"
	"go/types"
	"slices"
	"strings"
)

const (
	headerMessage     = "the header does more than prepare the condition; move this statement to its own line"
	assignmentMessage = "the statement assigns unrelated values; assign one on each line"
)

// A problem is a statement that should be on a line of its own, or on several.
type problem struct {
	stmt    ast.Stmt
	message string
}

// check returns the problems of a file in source order.
func check(file *ast.File) []problem {
	var problems []problem

	// Statements in headers are exempt from the rule for assignments: the condition or the loop
	// relates their values.
	inHeader := map[ast.Stmt]bool{}
	checkHeader := func(init ast.Stmt, conditions ...ast.Node) {
		inHeader[init] = true
		if init != nil && !prepares(init, conditions) {
			problems = append(problems, problem{init, headerMessage})
		}
	}

	for node := range ast.Preorder(file) {
		switch n := node.(type) {
		case *ast.IfStmt:
			checkHeader(n.Init, ifConditions(n)...)
		case *ast.SwitchStmt:
			checkHeader(n.Init, switchConditions(n)...)
		case *ast.TypeSwitchStmt:
			checkHeader(n.Init, n.Assign)
		case *ast.ForStmt:
			inHeader[n.Init] = true
			inHeader[n.Post] = true
		case *ast.AssignStmt:
			if !inHeader[n] && !related(n) {
				problems = append(problems, problem{n, assignmentMessage})
			}
		}
	}
	return problems
}

// ifConditions returns the conditions of an if statement and of its else-if branches.
func ifConditions(stmt *ast.IfStmt) []ast.Node {
	conditions := []ast.Node{stmt.Cond}
	if next, ok := stmt.Else.(*ast.IfStmt); ok {
		conditions = append(conditions, ifConditions(next)...)
	}
	return conditions
}

// switchConditions returns the tag and the case expressions of a switch statement.
func switchConditions(stmt *ast.SwitchStmt) []ast.Node {
	var conditions []ast.Node
	if stmt.Tag != nil {
		conditions = append(conditions, stmt.Tag)
	}
	for _, clause := range stmt.Body.List {
		for _, expr := range clause.(*ast.CaseClause).List {
			conditions = append(conditions, expr)
		}
	}
	return conditions
}

// prepares reports whether the statement in a header only prepares the conditions.
func prepares(init ast.Stmt, conditions []ast.Node) bool {
	assign, ok := init.(*ast.AssignStmt)
	if !ok {
		return false
	}
	tested := func(target ast.Expr) bool {
		return slices.ContainsFunc(conditions, func(c ast.Node) bool { return reads(c, target) })
	}

	switch assign.Tok {
	case token.DEFINE:
		// The variables end with the statement. The conditions must test each value, or one of the
		// results of a call.
		if len(assign.Rhs) == 1 {
			return slices.ContainsFunc(assign.Lhs, tested)
		}
		return all(assign.Lhs, tested)
	case token.ASSIGN:
		// The variables outlive the statement, so only the check of an outcome is accepted, as in
		// "if n, err = f(); err != nil" and "if v, ok = m[k]; !ok".
		outcome, ok := assign.Lhs[len(assign.Lhs)-1].(*ast.Ident)
		if !ok || len(assign.Rhs) > 1 || !tested(outcome) {
			return false
		}
		return len(assign.Lhs) > 1 || isErrorCheck(outcome, assign.Rhs[0])
	default:
		return false
	}
}

// isErrorCheck reports whether target is named like an error and receives the result of a call.
func isErrorCheck(target *ast.Ident, value ast.Expr) bool {
	_, isCall := value.(*ast.CallExpr)
	return isCall && (target.Name == "err" || strings.HasSuffix(target.Name, "Err"))
}

// related reports whether the values of an assignment belong together.
func related(assign *ast.AssignStmt) bool {
	return len(assign.Rhs) == 1 || isExchange(assign) || isGotWant(assign) || isSeries(assign)
}

// isExchange reports whether a value is read from a target before it, as in a swap. Such an
// assignment would need a temporary variable on separate lines.
func isExchange(assign *ast.AssignStmt) bool {
	for i, target := range assign.Lhs {
		for _, value := range assign.Rhs[i+1:] {
			if reads(value, target) {
				return true
			}
		}
	}
	return false
}

// isGotWant reports whether an assignment declares the two sides of a test's comparison.
func isGotWant(assign *ast.AssignStmt) bool {
	return len(assign.Lhs) == 2 && types.ExprString(assign.Lhs[0]) == "got" && types.ExprString(assign.Lhs[1]) == "want"
}

// isSeries reports whether an assignment gives plain variables values that are alike, as in
// "key, value := fields[0], fields[1]" and "x, y := parse(a), parse(b)".
func isSeries(assign *ast.AssignStmt) bool {
	isVariable := func(target ast.Expr) bool {
		_, ok := target.(*ast.Ident)
		return ok
	}
	first := form(assign.Rhs[0])
	isAlike := func(value ast.Expr) bool { return form(value) == first }
	return first != "" && all(assign.Lhs, isVariable) && all(assign.Rhs, isAlike)
}

// form returns the part that a value shares with the other values of a series: the function that
// is called, the operand that is indexed or sliced, or the field that is selected. It returns ""
// for other expressions.
func form(value ast.Expr) string {
	switch v := value.(type) {
	case *ast.CallExpr:
		if name, ok := v.Fun.(*ast.Ident); ok && (name.Name == "make" || name.Name == "new" || name.Name == "append") {
			return "" // the arguments determine what these return
		}
		return types.ExprString(v.Fun) + "()"
	case *ast.IndexExpr:
		return types.ExprString(v.X) + "[]"
	case *ast.SliceExpr:
		return types.ExprString(v.X) + "[]"
	case *ast.SelectorExpr:
		return "." + v.Sel.Name
	default:
		return ""
	}
}

// reads reports whether the expression target occurs in node.
func reads(node ast.Node, target ast.Expr) bool {
	want := types.ExprString(target)
	found := false
	ast.Inspect(node, func(n ast.Node) bool {
		if expr, ok := n.(ast.Expr); ok && types.ExprString(expr) == want {
			found = true
		}
		if selector, ok := n.(*ast.SelectorExpr); ok {
			// A field is not the variable with the same name.
			found = found || reads(selector.X, target)
			return false
		}
		return !found
	})
	return found
}

func all(exprs []ast.Expr, ok func(ast.Expr) bool) bool {
	for _, expr := range exprs {
		if !ok(expr) {
			return false
		}
	}
	return true
}
