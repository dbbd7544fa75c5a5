// Package clitest provides fixtures that the tests of several CLI packages share.
package clitest
