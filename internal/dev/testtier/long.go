//go:build long

package testtier

const isLong = true
