using System.CommandLine;
using System.Runtime.CompilerServices;
using Google.Protobuf;
using Regatta.Cli.Input;
using Regatta.Cli.Output;
using Regatta.Cli.Running;
using Regatta.Client;
using Regatta.Protocol.V1;
using KeyValue = Regatta.Protocol.Mvcc.KeyValue;

namespace Regatta.Cli.Commands.Kv;

/// <summary><c>regatta kv list</c>: lists one level of keys, treating the slash as a folder separator.</summary>
internal static class KvListCommand
{
    private const byte FolderSeparator = (byte)'/';
    private const int PageSize = 1000;

    public static Command Create(CommonCliOptions common)
    {
        Positional<string?> folder = new("FOLDER", "The folder; by default, the top level.") { Arity = ArgumentArity.ZeroOrOne };
        Flag escaped = BytesArgument.CreateEscapedOption();
        ValueOption<ulong> revision = RangeOptions.CreateRevisionOption();
        Command command = new("list", "List the keys and subfolders of a folder. A slash in a key separates folders.")
        {
            folder, escaped, revision,
        };
        ReadConsistencyOptions readOptions = new(command, common, "local");
        return common.SetAction(command, async (run, token) =>
        {
            ByteString prefix = BytesArgument.Parse(run.Get(folder) ?? "", "FOLDER", run.Get(escaped));
            if (prefix.Span is [.., not FolderSeparator])
                prefix = Append(prefix.Span, FolderSeparator);
            RangeRequest read = readOptions.CreateRequest(run, Consistency.Local);
            read.Revision = run.Get(revision);
            List<ByteString> names = await ListChildrenAsync(run.Client, read, prefix, from: prefix, token).ToListAsync(token);
            if (names.Count == 0 && !prefix.IsEmpty)
                throw new CommandException(
                    ExitCode.NotFound, $"table {run.Table} has no keys that start with {ByteEscaping.Escape(prefix.Span)}");
            await run.PrintRowsAsync(["key"], names.Select(static name => (object[])[name]), OutputFormat.Simple);
        });
    }

    /// <summary>
    /// Lists the keys and subfolders directly under a prefix, in order. Uses several requests to skip over large folders, so the result is
    /// a snapshot of one revision only if <paramref name="read"/> names one.
    /// </summary>
    /// <param name="from">Where to start: the prefix itself, or a later key that begins with it.</param>
    public static async IAsyncEnumerable<ByteString> ListChildrenAsync(
        RegattaClient client, RangeRequest read, ByteString prefix, ByteString from, [EnumeratorCancellation] CancellationToken token)
    {
        KeySelection keys = KeySelection.Prefix(prefix);
        ByteString start = from.IsEmpty ? keys.Key : from;
        RangeRequest request = new(read) { Key = start, RangeEnd = keys.RangeEnd, KeysOnly = true, Limit = PageSize };
        ByteString last = ByteString.Empty;
        for (bool hasMore = true; hasMore;)
        {
            RangeResponse page = await client.Kv.RangeAsync(request, token);
            foreach (KeyValue pair in page.Kvs)
            {
                int slash = pair.Key.Span[prefix.Length..].IndexOf(FolderSeparator);
                ByteString name = slash < 0 ? pair.Key : ByteString.CopyFrom(pair.Key.Span[..(prefix.Length + slash + 1)]);
                if (name != last)
                    yield return last = name;
                // After a subfolder, the next page skips all keys inside it. After a plain key, the next page starts with that same key,
                // because key + "\0" could exceed the key length limit. The check above drops the duplicate.
                request.Key = slash < 0 ? name : KeySelection.Prefix(name).RangeEnd;
            }

            if (page is { More: true, Kvs: [var singlePair] } && singlePair.Key == request.Key)
                request.Key = Append(last.Span, 0);
            hasMore = page.More;
        }
    }

    private static ByteString Append(ReadOnlySpan<byte> bytes, byte last) => UnsafeByteOperations.UnsafeWrap((byte[])[.. bytes, last]);
}
