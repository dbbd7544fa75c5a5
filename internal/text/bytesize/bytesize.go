// Package bytesize formats byte counts for display, with at most one decimal place.
package bytesize

import (
	"strconv"
	"strings"
)

var (
	decimalUnits = []string{"B", "kB", "MB", "GB", "TB", "PB", "EB"}
	binaryUnits  = []string{"", "Ki", "Mi", "Gi", "Ti", "Pi", "Ei"}
)

// Decimal formats n in powers of 1000: "999B", "45.2MB".
func Decimal(n int64) string { return rounded(n, 1000, decimalUnits) }

// Binary formats n in powers of 1024, as a Kubernetes quantity: "900", "7.6Gi".
func Binary(n int64) string { return rounded(n, 1024, binaryUnits) }

// BinaryWithUnit is like Binary, but adds a unit to counts below 1Ki: "900B".
func BinaryWithUnit(n int64) string {
	if n < 1024 {
		return Binary(n) + "B"
	}
	return Binary(n)
}

// BinaryFloor is like Binary, but rounds down, so that it never overstates free space.
func BinaryFloor(n int64) string {
	if n < 1024 {
		return Binary(n)
	}
	unit := 0
	scale := uint64(1)
	for uint64(n)/scale >= 1024 {
		unit++
		scale = scale * 1024
	}
	tenths := uint64(n)/scale*10 + uint64(n)%scale*10/scale
	return format(float64(tenths)/10, binaryUnits[unit])
}

func rounded(n int64, base float64, units []string) string {
	unit := 0
	amount := float64(n)
	for amount >= base-0.05 { // 999.95kB would round to "1000kB"
		unit++
		amount = amount / base
	}
	return format(amount, units[unit])
}

func format(amount float64, unit string) string {
	return strings.TrimSuffix(strconv.FormatFloat(amount, 'f', 1, 64), ".0") + unit
}
