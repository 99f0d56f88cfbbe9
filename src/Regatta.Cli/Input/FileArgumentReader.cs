using Regatta.Cli.Running;
using Regatta.Protocol;

namespace Regatta.Cli.Input;

/// <summary>
/// Opens files named on the command line, and reports failures clearly. The runtime's own errors are misleading: it reports "access denied"
/// for a directory, and treats an empty path as a programming error.
/// </summary>
internal static class FileArgumentReader
{
    public const string StandardInputName = "standard input";

    /// <exception cref="CommandException">The file cannot be read; the message names it and the reason.</exception>
    public static FileStream OpenRead(string path)
    {
        try
        {
            return File.OpenRead(path);
        }
        catch (Exception e) when (IsFileError(path, e))
        {
            throw new CommandException(ExitCode.Failed, $"{FormatPath(path)} cannot be read: {DescribeError(path, e)}");
        }
    }

    /// <exception cref="CommandException">The file cannot be read, is too large, or is not text.</exception>
    public static string ReadText(string path, int maxBytes = TextFile.MaxBytes)
    {
        using FileStream file = OpenRead(path);
        try
        {
            return TextFile.Read(file, path, maxBytes);
        }
        catch (IOException e)
        {
            throw CommandException.UsageError(e.Message);
        }
    }

    /// <summary>Reads a file, or standard input if the path is null.</summary>
    /// <exception cref="IOException">The input is too large.</exception>
    public static async Task<ReadOnlyMemory<byte>> ReadBytesAsync(string? path, CommandContext context, CancellationToken token)
    {
        await using FileStream? file = path is null ? null : OpenRead(path);
        if (file is { CanSeek: true, Length: > ReadBuffer.MaxBytes })
            throw TextFile.TooLargeError(path!, ReadBuffer.MaxBytes);
        await using ReadBuffer buffer = new(file ?? context.Input);
        await buffer.FillAsync(ReadBuffer.MaxBytes + 1, token);
        if (buffer.IsFull)
            throw TextFile.TooLargeError(path ?? StandardInputName, ReadBuffer.MaxBytes);
        return buffer.Unread;
    }

    /// <summary>Whether the exception is an expected file error; anything else is a bug.</summary>
    public static bool IsFileError(string path, Exception e) => path.Length == 0 || e is IOException or UnauthorizedAccessException;

    public static string FormatPath(string path) => path.Length == 0 ? "\"\"" : path;

    public static string DescribeError(string path, Exception e) => e switch
    {
        _ when path.Length == 0 => "the file name is empty",
        _ when Directory.Exists(path) => "it is a directory; specify a file",
        FileNotFoundException => "it does not exist",
        DirectoryNotFoundException => "its directory does not exist",
        UnauthorizedAccessException => "permission denied",
        _ => e.Message,
    };
}
