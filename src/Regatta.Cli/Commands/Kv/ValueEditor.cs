using System.Diagnostics;
using System.Text.Unicode;
using Google.Protobuf;
using Regatta.Cli.Output;
using Regatta.Cli.Running;
using Regatta.Platform;
using KeyValue = Regatta.Protocol.Mvcc.KeyValue;

namespace Regatta.Cli.Commands.Kv;

/// <summary><c>regatta kv put --edit</c>: opens a value in the user's editor, and saves it with a compare-and-swap.</summary>
internal static class ValueEditor
{
    /// <returns>The result of the write, or null if the user left the value unchanged.</returns>
    public static async Task<WriteResultPrinter?> EditAsync(CommandInvocation run, ByteString key, bool prevKv, CancellationToken token)
    {
        using KeyCompareAndSwap write = new(run, key);
        KeyValue? current = await write.ReadAsync(token);
        ByteString oldValue = current?.Value ?? ByteString.Empty;
        if (!Utf8.IsValid(oldValue.Span))
            throw new CommandException(
                ExitCode.Failed, $"cannot edit key {write.DisplayKey}: its value is not text",
                "replace the value with `regatta kv put KEY @FILE`");

        // CreateTempSubdirectory makes the directory private, so other users cannot read the value.
        DirectoryInfo directory = Directory.CreateTempSubdirectory("regatta-edit-");
        string file = Path.Combine(directory.FullName, GetTempFileName(write.DisplayKey));
        await File.WriteAllBytesAsync(file, oldValue.Memory, CancellationToken.None);
        bool isSaved = false;
        try
        {
            await RunEditorAsync(run.Context, file);
            ByteString newValue = ReadEditedValue(file, oldValue);
            if (newValue == oldValue)
            {
                run.Warn("no changes; nothing was written");
                return null;
            }

            token.ThrowIfCancellationRequested();
            WriteResultPrinter reply = await write.WriteAsync(current?.ModRevision ?? 0, newValue, prevKv, token);
            isSaved = true;
            return reply;
        }
        finally
        {
            if (isSaved || ReadEditedValue(file, oldValue) == oldValue)
                directory.Delete(recursive: true);
            else
                run.Warn($"your text is kept in {file}");
        }
    }

    /// <summary>Keeps the key's extension, so that the editor picks the right syntax highlighting.</summary>
    private static string GetTempFileName(string key)
    {
        if (Path.GetExtension(key) is { Length: > 1 and < 16 } extension && extension.Skip(1).All(char.IsAsciiLetterOrDigit))
            return "value" + extension;
        return "value.txt";
    }

    /// <summary>Drops the final newline that most editors add, unless the original value ended with one.</summary>
    private static ByteString ReadEditedValue(string file, ByteString oldValue)
    {
        ReadOnlySpan<byte> text = File.Exists(file) ? File.ReadAllBytes(file) : oldValue.Span;
        if (oldValue.Span.EndsWith("\n"u8))
            return ByteString.CopyFrom(text);
        if (text.EndsWith("\r\n"u8))
            return ByteString.CopyFrom(text[..^2]);
        return ByteString.CopyFrom(text.EndsWith("\n"u8) ? text[..^1] : text);
    }

    /// <summary>Runs the editor through the shell, as git does, so that $VISUAL or $EDITOR can include arguments.</summary>
    private static async Task RunEditorAsync(CommandContext context, string file)
    {
        string editor = GetVariable("VISUAL") ?? GetVariable("EDITOR") ?? Shell.DefaultEditor;
        using Process process = Shell.Start(editor, file);
        // Do not cancel this wait, because the editor controls the terminal until it exits.
        await process.WaitForExitAsync(CancellationToken.None);
        if (process.ExitCode != 0)
        {
            throw new CommandException(
                ExitCode.Failed, $"the editor `{editor}` exited with code {process.ExitCode}; nothing was written",
                "to use another editor, set the environment variable VISUAL");
        }

        string? GetVariable(string name) => context.Environment.GetValueOrDefault(name) is { Length: > 0 } value ? value : null;
    }
}
