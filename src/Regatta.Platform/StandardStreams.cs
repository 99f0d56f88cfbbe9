namespace Regatta.Platform;

/// <summary>Opens this process's standard streams. An output that the parent left closed behaves like /dev/null. Thread-safe.</summary>
/// <remarks>
/// The descriptor of a closed stream is soon used for something else, such as the pipe through which .NET receives signals. Output must
/// not go there.
/// </remarks>
public static class StandardStreams
{
    private const int InputDescriptor = 0;
    private const int OutputDescriptor = 1;
    private const int ErrorDescriptor = 2;

    /// <summary>Whether the process was started with standard error open.</summary>
    public static bool HasError => IsInherited(ErrorDescriptor);

    /// <summary>Returns null if the process was started with standard input closed.</summary>
    public static Stream? OpenInput() => IsInherited(InputDescriptor) ? Console.OpenStandardInput() : null;

    /// <summary>Its writes throw <see cref="ClosedPipeException"/> or <see cref="OutputFailedException"/> if they fail.</summary>
    public static Stream OpenOutput() => IsInherited(OutputDescriptor) ? new StandardOutputStream() : Stream.Null;

    public static Stream OpenError() => HasError ? Console.OpenStandardError() : Stream.Null;

    // The only flag is close-on-exec. An inherited descriptor cannot have it, and .NET sets it on all that it opens.
    private static bool IsInherited(int descriptor) => OperatingSystem.IsWindows() || LibC.Fcntl(descriptor, LibC.GetDescriptorFlags) == 0;
}
