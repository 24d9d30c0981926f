package main

import "time"

// improvementMin separates a cluster that is still warming up from noise.
const improvementMin = 1.05

// steadyWindows must follow each other, because one slow window may be noise.
const steadyWindows = 2

// warmUp waits under load until the windows beat no earlier one, either in their rate or in the records per second of the
// brokers' CPU time. At a fixed rate, only the CPU time shows that a JIT compiler is still at work.
func (m *meter) warmUp(o options) error {
	var bestRate, bestEfficiency float64
	steady := 0
	for range o.warmUpsMax {
		before, err := watch(o.pids)
		if err != nil {
			return err
		}
		first := m.completed.Load()
		time.Sleep(o.warmUp)
		rate := float64(m.completed.Load() - first)
		used, err := before.until(0, 0)
		if err != nil {
			return err
		}
		efficiency := rate
		if used != nil {
			efficiency /= used.CPUSeconds
		}
		if rate >= bestRate*improvementMin || efficiency >= bestEfficiency*improvementMin {
			steady = 0
		} else if steady++; steady == steadyWindows {
			break
		}
		bestRate, bestEfficiency = max(rate, bestRate), max(efficiency, bestEfficiency)
	}
	return nil
}
