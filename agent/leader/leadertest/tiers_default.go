//go:build !long

package leadertest

const long = false
