using System.CommandLine;
using Google.Protobuf;
using Regatta.Cli.Input;
using Regatta.Cli.Output;
using Regatta.Cli.Running;
using Regatta.Protocol.V1;

namespace Regatta.Cli.Commands.Kv;

/// <summary><c>regatta kv put</c>: writes one key.</summary>
internal static class KvPutCommand
{
    public static Command Create(CommonOptions common)
    {
        Positional<string> key = new("KEY", "The key.");
        Positional<string> value = new("VALUE",
            "The value; - reads it from standard input, @FILE from a file (to the last byte). "
                + "A value that begins with @ or is - is given with --literal.");
        Flag previous = new("--prev-kv", "Print the replaced value.");
        Flag literal = new("--literal", "VALUE is the value, even if it is - or begins with @.");
        Flag escaped = BytesArgument.MakeEscapedOption();
        ValueOption<string?> ttl = new("--ttl", "DURATION", "Delete the key after this time, at least 2s, unless it is written again.");
        ValueOption<string?> lease = new("--lease", "LEASE", "Delete the key when this lease ends, see `regatta lease`.");
        Command command = new("put", "Write a key.") { key, value, ttl, lease, previous, literal, escaped, common.Message, common.Session };
        return common.Runs(command, async (run, token) =>
        {
            ByteString bytes = await ValueAsync(run.Get(value), run.Get(literal), run.Get(escaped), run.Context, token);
            PutRequest request = new()
            {
                Table = run.TableBytes,
                Key = BytesArgument.Parse(run.Get(key), "KEY", run.Get(escaped)),
                Value = bytes,
                PrevKv = run.Get(previous),
                Lease = run.Get(lease) is { } id ? LeaseId.Parse(id) : 0,
                TtlSeconds = run.Get(ttl) is { } duration ? LeaseId.Seconds(duration, "--ttl") : 0,
            };
            PutResponse reply = await run.Client.Kv.PutAsync(request, token);
            WriteReply reported = new(reply.Header, null, reply.PrevKv is { } pair ? [pair] : []);
            await run.Context.PrintAsync(output => reported.Write(output, run.Format()));
        });
    }

    private static async Task<ByteString> ValueAsync(
        string text, bool literal, bool escaped, CommandContext context, CancellationToken token)
    {
        if (!literal && text == "-")
            return await ByteString.FromStreamAsync(context.Input, token);
        if (literal || !text.StartsWith('@'))
            return BytesArgument.Parse(text, "VALUE", escaped);
        await using FileStream file = UserFile.OpenRead(text[1..]);
        return await ByteString.FromStreamAsync(file, token);
    }
}
