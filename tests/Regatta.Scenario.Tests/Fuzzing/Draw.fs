/// The fuzzer's random choices.
module Regatta.Scenario.Tests.Fuzzing.Draw

open System
open System.Text

let utf8 (text: string) = Encoding.UTF8.GetBytes text

type Random with
    member draw.Percent(chance: int) = draw.Next 100 < chance
    member draw.Of(choices: 'a list) = List.randomChoiceWith draw choices
    member draw.Word(words: string) = Array.randomChoiceWith draw (words.Split ' ')

    /// From 1 to `most`. All orders of magnitude are equally likely.
    member draw.UpTo(most: int) = int (Math.Pow(float most + 1., draw.NextDouble()))

    /// Slightly less than a power of two, from 4 KiB to 4 MiB. Limits are such powers, and the worst input is just within one.
    member draw.Size() = (1 <<< draw.Next(12, 23)) / 100 * 95

    member draw.Noise(length: int) =
        let noise = Array.zeroCreate<byte> length
        draw.NextBytes noise
        noise

    /// A number at or next to a power of two, or its negative.
    member draw.Boundary() =
        let number = (1UL <<< draw.Of [ 0; 16; 31; 32; 53; 62; 63; 63; draw.Next 64 ]) + uint64 (draw.Next(-1, 2))
        if draw.Percent 20 then 0UL - number else number

    member draw.OddText() =
        draw.Word " * ** @ a@ @draft default@ / .. ../a % %00 %ff \u0000 \n \u001b[2J \" \\ {0} $ring - , : é 😀 group: http:// http://[ ::1"

    /// Cuts the data short, or changes a few bytes.
    member draw.Damage(data: byte array) =
        if data.Length = 0 || draw.Percent 30 then
            Array.truncate (draw.Next(data.Length + 1)) data
        else
            let damaged = Array.copy data

            for _ in 1 .. draw.UpTo 4 do
                damaged[draw.UpTo data.Length - 1] <- draw.Of [ 0uy; 127uy; 255uy; byte (draw.Next 256) ]

            damaged
