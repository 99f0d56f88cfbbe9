using System.CommandLine;
using Google.Protobuf;
using Regatta.Cli.Input;
using Regatta.Cli.Output;
using Regatta.Cli.Running;
using Regatta.Protocol.V1;

namespace Regatta.Cli.Commands.Kv;

internal static class KvPutCommand
{
    public static Command Create(CommonCliOptions common)
    {
        Positional<string> key = new("KEY", "The key.");
        Positional<string?> value = new("VALUE",
            "The value. Use - to read it from standard input, or @FILE to read it from a file. A final newline is kept.")
        { Arity = ArgumentArity.ZeroOrOne };
        Flag edit = new("--edit",
            "Instead of VALUE, edit the current value in $VISUAL or $EDITOR. If someone else changes the key while you edit, nothing is "
                + "written and your text is kept in a file.");
        Flag prevKv = new("--prev-kv", "Print the previous value.");
        Flag literal = new("--literal", "Use VALUE as it is, even if it is - or starts with @.");
        Flag escaped = BytesArgument.CreateEscapedOption();
        ValueOption<string?> ttl = new("--ttl", "DURATION", "Delete the key after this time (at least 2s) unless it is written again.");
        ValueOption<string?> lease = new("--lease", "LEASE", "Delete the key when this lease ends. See `regatta lease`.");
        ValueOption<long?> ifRevision = new("--if-revision", "REVISION",
            "Write only if the key was last changed at this revision (mod_revision in `regatta kv get -o json`).");
        Flag ifAbsent = new("--if-absent", "Write only if the key does not exist.");
        Command command = new("put", "Write a key. Exits with code 1 if the condition of --if-revision or --if-absent is false.")
        {
            key, value, edit, ifRevision, ifAbsent, ttl, lease, prevKv, literal, escaped, common.WriteMessageOption,
            common.SessionFileOption,
        };
        SiteWaiter siteWait = new(command);
        command.Validators.Add(result =>
        {
            Option[] exclusive = [edit, ifRevision, ifAbsent, ttl, lease];
            Option[] specifiedOptions = [.. exclusive.Where(option => result.GetResult(option) is { Implicit: false })];
            if (specifiedOptions is [var first, var second, ..] && first != ttl)
                result.AddError($"{first.Name} cannot be combined with {second.Name}");
        });
        return common.SetAction(command, async (run, token) =>
        {
            bool opensEditor = run.Get(edit);
            bool hasValue = run.Get(value) is not null;
            bool hasOneSource = opensEditor != hasValue;
            if (!hasOneSource)
                throw CommandException.UsageError("specify either VALUE or --edit (which opens an editor)");
            ByteString bytes = await ReadValueAsync(run.Get(value) ?? "", run.Get(literal), run.Get(escaped), run.Context, token);
            PutRequest request = new()
            {
                Table = run.TableNameUtf8,
                Key = BytesArgument.Parse(run.Get(key), "KEY", run.Get(escaped)),
                Value = bytes,
                PrevKv = run.Get(prevKv),
                Lease = run.Get(lease) is { } id ? LeaseArguments.ParseId(id) : 0,
                TtlSeconds = run.Get(ttl) is { } duration ? LeaseArguments.ParseTtlSeconds(duration, "--ttl") : 0,
            };
            await siteWait.ValidateOptionsAsync(run, token);
            WriteResultPrinter? reply;
            if (opensEditor)
                reply = await ValueEditor.EditAsync(run, request.Key, request.PrevKv, token);
            else
                reply = await PutAsync(run, request, run.Get(ifAbsent) ? 0 : run.Get(ifRevision), token);

            if (reply is null)
                return;
            await run.Context.PrintAsync(output => reply.Write(output, run.GetFormat()));
            await siteWait.WaitAsync(run, reply.Header, token);
        });
    }

    private static async Task<WriteResultPrinter> PutAsync(
        CommandInvocation run, PutRequest request, long? ifRevision, CancellationToken token)
    {
        if (ifRevision is { } modRevision)
        {
            using KeyCompareAndSwap write = new(run, request.Key);
            return await write.WriteAsync(modRevision, request.Value, request.PrevKv, token);
        }

        PutResponse reply = await run.Client.Kv.PutAsync(request, token);
        return new WriteResultPrinter(reply.Header, null, reply.PrevKv is { } pair ? [pair] : []);
    }

    /// <summary>Reads a VALUE argument: the text itself, - for standard input, or @FILE.</summary>
    public static async Task<ByteString> ReadValueAsync(
        string text, bool literal, bool escaped, CommandContext context, CancellationToken token)
    {
        if (!literal && text == "-")
            return UnsafeByteOperations.UnsafeWrap(await FileArgumentReader.ReadBytesAsync(path: null, context, token));
        if (literal || !text.StartsWith('@'))
            return BytesArgument.Parse(text, "VALUE", escaped);
        return UnsafeByteOperations.UnsafeWrap(await FileArgumentReader.ReadBytesAsync(text[1..], context, token));
    }
}
