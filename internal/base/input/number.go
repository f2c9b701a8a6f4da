package input

import (
	"errors"
	"fmt"
	"math"
	"math/big"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"time"
)

var errTooLarge = errors.New("the number is too large")

// Int reads a whole number that fits the given number of bits. Leading zeros are decimal. The
// prefixes 0x, 0o and 0b select another base, and underscores may group the digits.
func Int(s string, bits int) (int64, error) {
	n, err := strconv.ParseInt(withoutZeros(s), 0, bits)
	return n, numberError(s, err, "a whole number is needed")
}

// Uint is like [Int] for a number that is not negative.
func Uint(s string, bits int) (uint64, error) {
	n, err := strconv.ParseUint(strings.TrimPrefix(withoutZeros(s), "+"), 0, bits)
	return n, numberError(s, err, "a whole number, 0 or more, is needed")
}

// Float reads a number that may have a fraction and an exponent.
func Float(s string) (float64, error) {
	v, err := strconv.ParseFloat(Trim(s), 64)
	return v, numberError(s, err, "a number is needed")
}

// pattern compiles s on first use, so that a program that only imports the client does not pay.
func pattern(s string) func() *regexp.Regexp {
	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(s) })
}

var (
	leadingZeros = pattern(`^([+-]?)(?:0_?)+([0-9])`)
	grouped      = pattern(`[0-9][,' \x{a0}\x{202f}][0-9]`)
	quantity     = pattern(`^([0-9]+\.?[0-9]*|\.[0-9]+)[\s\p{Zs}]*(\pL*)[\s\p{Zs}]*`)
)

func withoutZeros(s string) string { return leadingZeros().ReplaceAllString(Trim(s), "$1$2") }

func numberError(s string, err error, want string) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, strconv.ErrRange):
		return errTooLarge
	case grouped().MatchString(s):
		return errors.New(want + "; do not group the digits, and write a fraction with a point")
	}
	return errors.New(want)
}

// cutQuantity splits a decimal number and its unit off s. The number is nil if there is none.
func cutQuantity(s string) (number *big.Rat, unit, rest string) {
	m := quantity().FindStringSubmatch(s)
	if m == nil {
		return nil, "", s
	}
	number, _ = new(big.Rat).SetString(m[1]) // the pattern admits only decimals
	return number, m[2], s[len(m[0]):]
}

// scaled returns number × unit, rounded to the nearest whole number.
func scaled(number *big.Rat, unit int64) (int64, error) {
	v := new(big.Rat).Mul(number, big.NewRat(unit, 1))
	v.Add(v, big.NewRat(1, 2))
	if n := new(big.Int).Quo(v.Num(), v.Denom()); n.IsInt64() {
		return n.Int64(), nil
	}
	return 0, errTooLarge
}

const prefixes = "KMGTPE"

func power(base int64, prefix int) int64 {
	n := base
	for range prefix {
		n *= base
	}
	return n
}

// Size reads a number of bytes, such as 4096, 1.5GiB or 100 GB. GB is 10⁹ bytes; Gi and GiB are
// 2³⁰. A bare G is refused, because tools disagree about it.
func Size(s string) (int64, error) {
	const want = "a size such as 4096, 64KiB or 1.5GB is needed"
	if n, err := Int(s, 64); err == nil && n >= 0 {
		return n, nil
	}
	s = Trim(s)
	number, unit, rest := cutQuantity(strings.TrimPrefix(s, "+"))
	if zero, ok := strings.CutPrefix(s, "-"); ok { // only zero may have this sign
		if number, unit, rest = cutQuantity(zero); number != nil && number.Sign() != 0 {
			number = nil
		}
	}
	if number == nil || rest != "" {
		return 0, numberError(s, strconv.ErrSyntax, want)
	}
	unit = strings.ToUpper(unit)
	if unit == "" || unit == "B" || unit == "BYTE" || unit == "BYTES" {
		if !number.IsInt() {
			return 0, errors.New("a fraction needs a unit, as in 1.5GiB")
		}
		return scaled(number, 1)
	}
	if p := strings.IndexByte(prefixes, unit[0]); p >= 0 {
		switch unit[1:] {
		case "I", "IB":
			return scaled(number, power(1024, p))
		case "B":
			return scaled(number, power(1000, p))
		case "":
			return 0, fmt.Errorf("the unit %[1]s is ambiguous; write %[1]siB for powers of 1024, or %[1]sB for "+
				"powers of 1000", unit)
		}
	}
	return 0, errors.New("it has no known unit; use B, KiB, MiB, GiB, TiB, or KB, MB, GB, TB")
}

// FormatSize returns a short form that [Size] reads as exactly n.
func FormatSize(n int64) string {
	for _, system := range []struct {
		base   int64
		suffix string
	}{{1024, "iB"}, {1000, "B"}} {
		for p := len(prefixes) - 1; p >= 0; p-- {
			if unit := power(system.base, p); n >= unit {
				number := strings.TrimSuffix(big.NewRat(n, unit).FloatString(1), ".0")
				text := number + " " + prefixes[p:p+1] + system.suffix
				if back, err := Size(text); err == nil && back == n {
					return text
				}
				if n/unit >= 10 { // a smaller unit would need too many digits
					break
				}
			}
		}
	}
	return fmt.Sprintf("%d B", n)
}

func durationUnit(name string) time.Duration {
	if name == "M" {
		return 0 // minutes or months
	}
	switch strings.ToLower(name) {
	case "ns":
		return time.Nanosecond
	case "us", "µs", "μs":
		return time.Microsecond
	case "ms":
		return time.Millisecond
	case "s", "sec", "secs", "second", "seconds":
		return time.Second
	case "m", "min", "mins", "minute", "minutes":
		return time.Minute
	case "h", "hr", "hrs", "hour", "hours":
		return time.Hour
	case "d", "day", "days":
		return 24 * time.Hour
	case "w", "week", "weeks":
		return 7 * 24 * time.Hour
	}
	return 0
}

// Duration reads a sum of numbers with units, such as 1h30m, 7d or "90 days". A day has 24 hours.
func Duration(s string) (time.Duration, error) {
	const example = "; write for example 500ms, 10s or 168h, or 7d"
	s = Trim(s)
	if d, err := time.ParseDuration(s); err == nil {
		return d, nil
	}
	rest, negative := strings.CutPrefix(s, "-")
	if !negative {
		rest = strings.TrimPrefix(s, "+")
	}
	var sum int64
	for first := true; first || rest != ""; first = false {
		number, name, after := cutQuantity(rest)
		unit := durationUnit(name)
		switch {
		case number == nil, name == "" && after != "":
			return 0, numberError(s, strconv.ErrSyntax, "it is not a duration"+example)
		case name == "":
			return 0, errors.New("the unit is missing" + example)
		case unit == 0:
			return 0, fmt.Errorf("the unit %q is unknown or ambiguous%s", name, example)
		}
		n, err := scaled(number, int64(unit))
		if err != nil || n > math.MaxInt64-sum {
			return 0, errors.New("it is longer than 292 years")
		}
		sum += n
		rest = after
	}
	if negative {
		sum = -sum
	}
	return time.Duration(sum), nil
}
