// Command porcupine judges a history of reads, writes and deletes, as `cutheal check HISTORY --model map` does.
// It is the floor of `cutheal bench check`.
package main

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/anishathalye/porcupine"
)

type event struct {
	Process int
	Type    string
	F       string
	Key     string
	Value   *int
}

const (
	unwritten = -1
	patience  = 20 * time.Second
)

var register = porcupine.Model{
	Init: func() any { return unwritten },
	PartitionEvent: func(history []porcupine.Event) [][]porcupine.Event {
		keys := map[string]int{}
		calls := map[int]int{}
		var parts [][]porcupine.Event
		for _, one := range history {
			if one.Kind == porcupine.CallEvent {
				key := one.Value.(event).Key
				part, known := keys[key]
				if !known {
					part = len(parts)
					keys[key] = part
					parts = append(parts, nil)
				}
				calls[one.Id] = part
			}
			parts[calls[one.Id]] = append(parts[calls[one.Id]], one)
		}
		return parts
	},
	Step: func(state, input, output any) (bool, any) {
		if asked := input.(event); asked.F == "write" {
			return true, *asked.Value
		} else if asked.F == "delete" {
			return true, unwritten
		}
		found := unwritten
		if value := output.(event).Value; value != nil {
			found = *value
		}
		return found == state.(int), state
	},
}

func read(path string) ([]porcupine.Event, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	running := map[int]int{}
	var history, indeterminate []porcupine.Event
	for lines := json.NewDecoder(file); ; {
		var one event
		if err := lines.Decode(&one); err == io.EOF {
			return append(history, indeterminate...), nil
		} else if err != nil {
			return nil, err
		}
		kind := porcupine.ReturnEvent
		if one.Type == "invoke" {
			kind = porcupine.CallEvent
			running[one.Process] = len(history)
		}
		next := porcupine.Event{ClientId: one.Process, Kind: kind, Value: one, Id: running[one.Process]}
		if one.Type == "info" {
			// A write that may take effect at any time returns after everything else.
			indeterminate = append(indeterminate, next)
		} else {
			history = append(history, next)
		}
	}
}

func main() {
	history, err := read(os.Args[1])
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(2)
	}
	switch porcupine.CheckEventsTimeout(register, history, patience) {
	case porcupine.Illegal:
		os.Exit(1)
	case porcupine.Unknown:
		os.Exit(3)
	}
}
