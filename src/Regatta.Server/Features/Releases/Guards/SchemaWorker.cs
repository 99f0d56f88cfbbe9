using System.Buffers.Binary;
using System.Text;
using Regatta.Platform;

namespace Regatta.Server.Features.Releases.Guards;

/// <summary>
/// Evaluates JSON Schemas in a node's child process. See docs/design/security.md#untrusted-release-plans. Not thread-safe.
/// </summary>
/// <remarks>
/// The process prints <see cref="ReadyLine"/>. Then it reads inputs as <c>[is a schema u8][length i32 LE][JSON]</c>, and prints a line for
/// each. Never change this protocol: once a package is upgraded, a running node starts the new program.
/// </remarks>
public sealed class SchemaWorker
{
    /// <summary>The only argument of the child process.</summary>
    public const string CommandLineArgument = "--schema-worker";

    internal const string ReadyLine = "ready";

    private const int HeaderBytes = 1 + sizeof(int);
    private const int MaxProblemLength = 500;
    private const int LimitExitCode = 1;

    private static readonly TimeSpan EvaluationTimeout = TimeSpan.FromSeconds(10);

    private BoundedJsonSchema? _schema;

    internal SchemaWorker()
    {
    }

    /// <summary>Answers the inputs on standard input until it ends, or one exceeds a limit.</summary>
    /// <returns>The exit code.</returns>
    public static int Run()
    {
        SelfChildProcess.MarkAsOomVictim();
        using BufferedStream input = new(Console.OpenStandardInput());
        using Stream output = Console.OpenStandardOutput();
        // The process limits itself, so that it also ends if the node was killed.
        using Timer watchdog = new(static _ => Environment.Exit(LimitExitCode));
        SchemaWorker worker = new();
        byte[] header = new byte[HeaderBytes];
        for (string? line = ReadyLine; line is not null;)
        {
            output.Write(Encoding.UTF8.GetBytes(line + "\n"));
            if (input.ReadAtLeast(header, HeaderBytes, throwOnEndOfStream: false) < HeaderBytes)
                return 0;
            byte[] json = new byte[BinaryPrimitives.ReadInt32LittleEndian(header.AsSpan(1))];
            input.ReadExactly(json);
            watchdog.Change(EvaluationTimeout, Timeout.InfiniteTimeSpan);
            line = worker.Evaluate(new SchemaInput(IsSchema: header[0] != 0, json));
            watchdog.Change(Timeout.InfiniteTimeSpan, Timeout.InfiniteTimeSpan);
        }

        return LimitExitCode;
    }

    internal static byte[] EncodeHeader(SchemaInput input)
    {
        byte[] header = new byte[HeaderBytes];
        header[0] = Convert.ToByte(input.IsSchema);
        BinaryPrimitives.WriteInt32LittleEndian(header.AsSpan(1), input.Json.Length);
        return header;
    }

    /// <returns>The input's problem on one line, an empty string if it has none, or null if it has exceeded a limit.</returns>
    internal string? Evaluate(SchemaInput input)
    {
        try
        {
            if (!input.IsSchema)
            {
                if (_schema is null)
                    return "the schema is not valid";
                return TextExcerpt.Truncate(_schema.Validate(input.Json) ?? "", MaxProblemLength);
            }

            _schema = null;
            _schema = new BoundedJsonSchema(input.Json.Span);
            return "";
        }
        catch (FormatException e)
        {
            return TextExcerpt.Truncate(e.Message, MaxProblemLength);
        }
        catch (Exception e) when (e is TimeoutException or OutOfMemoryException)
        {
            return null;
        }
    }
}
