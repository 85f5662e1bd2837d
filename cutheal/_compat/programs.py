"""`ForeignProgram`, the predecessor of `ExternalProgram`."""

from cutheal.harness.programs.external import ScaledTimeProgram

ForeignProgram = ScaledTimeProgram
