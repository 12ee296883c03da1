/* Prints the sum of all ranks on each node. */
#include <mpi.h>
#include <stdio.h>

int main(int argc, char **argv) {
    int rank, sum, length;
    char name[MPI_MAX_PROCESSOR_NAME];
    MPI_Init(&argc, &argv);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    MPI_Get_processor_name(name, &length);
    MPI_Allreduce(&rank, &sum, 1, MPI_INT, MPI_SUM, MPI_COMM_WORLD);
    printf("%s %d\n", name, sum);
    return MPI_Finalize();
}
