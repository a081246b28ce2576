package main

import (
	"errors"
	"fmt"
	"reflect"

	"github.com/twmb/franz-go/pkg/sr"
)

// The functions of this file panic, so that the stack shows which expectation has failed.

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func errorOf[T any](_ T, err error) error {
	return err
}

func expect[T any](expected, found T) {
	if !reflect.DeepEqual(expected, found) {
		panic(fmt.Sprintf("expected %+v, but found %+v", expected, found))
	}
}

func expectError(code int, err error) {
	status := code
	if code >= 1000 {
		status = code / 100
	}
	var refusal *sr.ResponseError
	if !errors.As(err, &refusal) {
		panic(fmt.Sprintf("expected the error %d, but found %v", code, err))
	}
	if refusal.ErrorCode != code || refusal.StatusCode != status {
		panic(fmt.Sprintf("expected the error %d, but found status %d with %s", code, refusal.StatusCode, refusal.Raw))
	}
}

func level(results []sr.CompatibilityResult) (sr.CompatibilityLevel, error) {
	return results[0].Level, results[0].Err
}

func mode(results []sr.ModeResult) (sr.Mode, error) {
	return results[0].Mode, results[0].Err
}
