using System.Diagnostics;
using System.Globalization;
using System.IO.Hashing;
using System.Text.Unicode;
using Google.Protobuf;
using Regatta.Benchmarks.Sites;

namespace Regatta.Benchmarks.Large;

/// <summary>
/// Numbered keys of 16 bytes, with JSON values of about 110 bytes that contain 32 random hex digits. A value follows from its number.
/// </summary>
/// <param name="IsUpdated">One value in a hundred differs.</param>
internal sealed record Dataset(int Keys, bool IsShuffled = false, bool IsUpdated = false)
{
    private const int MaxLineBytes = 256;

    // A prime above any number of keys, so its multiples visit every key once.
    private const long Stride = 2_654_435_761;

    private static readonly string[] Categories = ["news", "shopping", "games", "finance", "travel", "health", "malware", "education"];

    public static ByteString Key(int number) => ByteString.CopyFromUtf8(number.ToString("D16", CultureInfo.InvariantCulture));

    public ByteString Value(int number)
    {
        Span<byte> value = stackalloc byte[MaxLineBytes];
        return ByteString.CopyFrom(value[..WriteValue(value, number, "\"")]);
    }

    /// <summary>Writes the records as the JSON lines of <c>regatta import</c>, and closes the stream.</summary>
    public void WriteTo(Stream stream)
    {
        using BufferedStream output = new(stream, 1 << 16);
        Span<byte> value = stackalloc byte[MaxLineBytes], line = stackalloc byte[MaxLineBytes];
        for (int index = 0; index < Keys; index++)
        {
            int number = IsShuffled ? (int)(index * Stride % Keys) : index;
            ReadOnlySpan<byte> escaped = value[..WriteValue(value, number, "\\\"")];
            Utf8.TryWrite(line, CultureInfo.InvariantCulture, $"{{\"key\":\"{number:D16}\",\"value\":\"{escaped}\"}}\n", out int length);
            output.Write(line[..length]);
        }
    }

    /// <summary>Runs <c>regatta</c> with the records on its standard input, because their file would be larger than the table.</summary>
    /// <exception cref="IOException">The command failed.</exception>
    public async Task PipeAsync(RegattaSite site, string line)
    {
        string[] command = site.Command(line);
        using Process process = Process.Start(
            new ProcessStartInfo(command[0], command[1..]) { RedirectStandardInput = true, RedirectStandardOutput = true })!;
        await Task.WhenAll(Task.Run(() => WriteTo(process.StandardInput.BaseStream)), process.StandardOutput.ReadToEndAsync());
        await process.WaitForExitAsync();
        if (process.ExitCode != 0)
            throw new IOException($"regatta {line} ended with {process.ExitCode}");
    }

    private static ulong Hash(int number, int salt) => XxHash64.HashToUInt64([], ((long)salt << 32) + number);

    private int WriteValue(Span<byte> target, int number, string q)
    {
        ulong traits = Hash(number, 0), digest = Hash(number, IsUpdated && Hash(number, 1) % 100 == 0 ? 2 : 3);
        Utf8.TryWrite(
            target, CultureInfo.InvariantCulture,
            $"{{{q}category{q}:{q}{Categories[traits % 8]}{q},{q}risk{q}:{(traits >> 8) % 100},{q}source{q}:{q}crawler{q},"
                + $"{q}active{q}:true,{q}digest{q}:{q}{digest:x16}{Hash(number, 4):x16}{q}}}",
            out int length);
        return length;
    }
}
