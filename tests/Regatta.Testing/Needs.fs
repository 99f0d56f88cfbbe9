/// Skips the running test on systems that lack something. The argument says what, and is part of the reported reason.
module Regatta.Testing.Needs

open System
open Expecto

let linux (what: string) = if not (OperatingSystem.IsLinux()) then skiptest $"needs Linux for {what}"

let unix (what: string) = if OperatingSystem.IsWindows() then skiptest $"needs Linux or macOS for {what}"
